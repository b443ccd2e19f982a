// The editor of template files: CodeMirror with YAML and the schema of templates.
//
// It is in a shadow root. There CodeMirror adopts its style sheets, and needs no permission for inline styles.

import { acceptCompletion } from "./codemirror-autocomplete.mjs";
import { defaultKeymap, history, historyKeymap, indentWithTab } from "./codemirror-commands.mjs";
import { yaml } from "./codemirror-lang-yaml.mjs";
import { Compartment, EditorState, Transaction } from "./codemirror-state.mjs";
import { EditorView, highlightActiveLine, highlightSpecialChars, keymap, lineNumbers } from "./codemirror-view.mjs";
import { errorPosition, errors, setError } from "./editor-problem.js";
import { assistance, fieldAt } from "./editor-schema.js";
import { theme } from "./editor-theme.js";

export class Editor {
  #view;
  #readOnly = new Compartment();

  // Calls `onEdit()` after each edit by the user, and `onField(field)` when the cursor is in a known field.
  constructor(host, text, { onEdit, onField }) {
    const report = ({ state, docChanged, selectionSet, transactions }) => {
      if (transactions.some((one) => one.annotation(Transaction.remote))) return;
      const field = (docChanged || selectionSet) && fieldAt(state, state.selection.main.head);
      if (field) onField(field);
      if (docChanged) onEdit();
    };
    const root = host.attachShadow({ mode: "open" });
    const extensions = [
      [yaml(), assistance, errors, theme],
      [lineNumbers(), highlightActiveLine(), highlightSpecialChars(), history(), EditorView.lineWrapping],
      keymap.of([{ key: "Tab", run: acceptCompletion }, indentWithTab, ...defaultKeymap, ...historyKeymap]),
      EditorView.contentAttributes.of({ "aria-label": "Template file, YAML" }),
      EditorView.updateListener.of(report),
      this.#readOnly.of([]),
    ];
    this.#view = new EditorView({ doc: text, extensions, root, parent: root });
  }

  get text() {
    return this.#view.state.doc.toString();
  }

  // Shows another text. Only the part that differs is replaced, so that the cursor stays.
  replace(text) {
    const old = this.text;
    const shorter = Math.min(old.length, text.length);
    let [from, tail] = [0, 0];
    while (from < shorter && old[from] === text[from]) from += 1;
    while (from + tail < shorter && old.at(-1 - tail) === text.at(-1 - tail)) tail += 1;
    this.#view.dispatch({
      changes: { from, to: old.length - tail, insert: text.slice(from, text.length - tail) },
      annotations: [Transaction.remote.of(true), Transaction.addToHistory.of(false)],
    });
  }

  lock(isLocked) {
    this.#view.dispatch({ effects: this.#readOnly.reconfigure(EditorState.readOnly.of(isLocked)) });
  }

  // Marks an error of the API at its line; null removes the mark.
  showError(error) {
    this.#view.dispatch({ effects: setError.of(error) });
  }

  goToError() {
    const anchor = errorPosition(this.#view.state);
    if (anchor !== null) this.#view.dispatch({ selection: { anchor }, effects: EditorView.scrollIntoView(anchor, { y: "center" }) });
    this.focus();
  }

  focus() {
    this.#view.focus();
  }
}
