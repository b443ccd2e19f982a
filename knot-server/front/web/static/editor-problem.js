// Shows the error of a template file below its line, with a button that corrects common mistakes.

import { StateEffect, StateField } from "./codemirror-state.mjs";
import { Decoration, EditorView, WidgetType } from "./codemirror-view.mjs";
import { withCode } from "./messages.js";
import { cloneTemplate } from "./toasts.js";

// The start of a message, which the place of the hint makes unnecessary.
const PLACE = /^line \d+, column \d+(, in `[^`]*`)?: /;
// The share of letter pairs that a known field must have in common with an unknown one.
const MIN_SIMILARITY = 0.4;

export const setError = StateEffect.define();

export const errors = StateField.define({
  create: () => Decoration.none,
  update(marks, { effects, changes, newDoc }) {
    const effect = effects.find((one) => one.is(setError));
    if (!effect) return marks.map(changes);
    return effect.value ? mark(newDoc, effect.value) : Decoration.none;
  },
  provide: (field) => EditorView.decorations.from(field),
});

export function errorPosition(state) {
  const first = state.field(errors).iter();
  return first.value ? state.doc.lineAt(first.from).to : null;
}

function mark(doc, error) {
  const line = doc.line(Math.min(error.line, doc.lines));
  const from = Math.min(line.from + error.column - 1, line.to);
  const widget = new Hint(error.message.replace(PLACE, ""));
  const underline = from < line.to ? [Decoration.mark({ tagName: "u" }).range(from, line.to)] : [];
  const marks = [Decoration.line({ class: "wrong" }).range(line.from), Decoration.widget({ widget, block: true, side: 1 }).range(line.to)];
  return Decoration.set([...marks, ...underline], true);
}

class Hint extends WidgetType {
  constructor(message) {
    super();
    this.message = message;
  }

  eq(other) {
    return other.message === this.message;
  }

  toDOM(view) {
    const hint = cloneTemplate("#hint");
    // Completion lists the known fields.
    const message = this.message.replace(/, expected one of.{80,}/, "");
    hint.querySelector("span").append(...withCode(message[0].toUpperCase() + message.slice(1)));
    const button = hint.querySelector("button");
    const { wrong, right } = correction(this.message);
    button.hidden = !right;
    button.textContent = right && `Change to ${right}`;
    button.addEventListener("click", () => {
      const line = view.state.doc.lineAt(errorPosition(view.state));
      view.dispatch({ changes: { from: line.from, to: line.to, insert: line.text.replace(wrong, right) }, effects: setError.of(null) });
      view.focus();
    });
    return hint;
  }
}

// Returns the text that an error message rejects, and what the user has probably meant.
function correction(message) {
  const [, wrong, known] = /^unknown field `(.+?)`, expected (?:one of )?(.*)/.exec(message) ?? [];
  const [best] = known?.match(/\w+/g).sort((a, b) => similarity(wrong, b) - similarity(wrong, a)) ?? [];
  return best && similarity(wrong, best) >= MIN_SIMILARITY ? { wrong, right: best } : {};
}

function similarity(a, b) {
  const pairs = (word) => [...`^${word}`].map((letter, at) => letter + (word[at] ?? "$"));
  return (2 * pairs(a).filter((pair) => pairs(b).includes(pair)).length) / (a.length + b.length + 2);
}
