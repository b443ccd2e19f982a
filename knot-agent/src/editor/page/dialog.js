// knot's dialog above the editor. VS Code's own dialogs are out of reach once the space is, because extensions run there.

const STYLE = `
#knot-notice { width: min(28rem, 100vw - 4rem); padding: 1.25rem; border: 1px solid #8886; border-radius: 12px; outline: 0;
  background: var(--vscode-editorWidget-background, Canvas); color: var(--vscode-editorWidget-foreground, CanvasText);
  font: .875rem/1.45 system-ui, sans-serif; overflow-wrap: anywhere; }
#knot-notice::backdrop { background: #0008; }
#knot-notice h1 { margin: 0; font-size: 1.125rem; }
#knot-notice footer { display: flex; justify-content: end; gap: .5rem; }
#knot-notice button { padding: .375rem .75rem; border: 1px solid #8886; border-radius: 6px; background: none; color: inherit; font: inherit; cursor: pointer; }
#knot-notice button.primary { background: var(--vscode-button-background, #0a6c67); color: var(--vscode-button-foreground, #ffffff); }
#knot-notice button:focus-visible { outline: 2px solid var(--vscode-focusBorder, #0a6c67); outline-offset: 2px; }`;

/** The open dialog, and what it shows. */
let current = null;
/** The text of the notice that the user has closed. */
let dismissed = null;

// VS Code, and a dialog of its own below this one, would take these keys.
for (const type of ["keydown", "keyup"]) {
  addEventListener(type, (event) => current && event.stopImmediatePropagation(), { capture: true });
}

/**
 * Shows a notice, unless the user has closed it. With `isLasting`, only the user closes it.
 * @param {{title: string, detail: string, action?: {label: string, run: () => void}, onClose?: () => void, isLasting?: boolean}} notice
 */
export function show({ title, detail, action, onClose, isLasting }) {
  const text = JSON.stringify([title, detail, action?.label]);
  if (current?.text === text || dismissed === text) return;
  current?.dialog.remove();
  const dialog = create("dialog", { id: "knot-notice", tabIndex: -1, ariaLabel: title });
  const buttons = [create("button", { textContent: "Close", onclick: () => dialog.close() })];
  if (action) buttons.push(create("button", { textContent: action.label, className: "primary", onclick: action.run }));
  dialog.append(create("style", {}, STYLE), create("h1", {}, title), create("p", {}, detail), create("footer", {}, ...buttons));
  dialog.onclose = () => {
    dialog.remove();
    [current, dismissed] = [null, onClose ? null : text];
    onClose?.();
  };
  current = { dialog, text, isLasting };
  // The colours of the theme are defined on this element.
  (document.querySelector(".monaco-workbench") ?? document.body).append(dialog);
  dialog.showModal();
  // A user who is typing must not press a button.
  dialog.focus();
}

/** Removes the notice, because its cause has passed. */
export function hide() {
  dismissed = null;
  if (!current || current.isLasting) return;
  // Closing returns the focus to where it was.
  current.dialog.onclose = null;
  current.dialog.close();
  current.dialog.remove();
  current = null;
}

function create(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}
