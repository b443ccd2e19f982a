// The keys of the terminal page: its few shortcuts, and the row of keys for touch screens.

const row = document.querySelector("#keys");
const controlButton = row.querySelector("[data-sticky]");

// Takes the page's shortcuts before a terminal sees them. All other keys belong to the program.
export function listenToShortcuts(commands) {
  addEventListener("keydown", (event) => {
    const command = !document.querySelector("dialog[open]") && commandFor(event, commands);
    if (!command) return;
    event.preventDefault();
    event.stopPropagation();
    if (!event.repeat) command();
  }, { capture: true });
}

function commandFor({ key, code, altKey, ctrlKey, metaKey, shiftKey, target }, commands) {
  const modifiers = [ctrlKey && "Ctrl", altKey && "Alt", metaKey && "Meta", shiftKey && "Shift"].filter(Boolean);
  // With Alt, a Mac reports another character, so the position of the key counts then.
  const name = /^[a-z]$/i.test(key) ? key.toUpperCase() : code.replace(/^(Key|Digit)/, "");
  const keys = [...modifiers, name].join(" ");
  if (/^Alt [1-9]$/.test(keys)) return () => commands.selectTab(Number(name) - 1);
  if (key === "?" && !target.matches("input, textarea")) return commands.shortcuts;
  return { "Alt T": commands.newTab, "Alt D": commands.split, "Ctrl Shift F": commands.find, "Ctrl F6": commands.leave }[keys];
}

// Sends the keys of the row to the terminal that `current()` returns.
export function listenToKeyRow(current) {
  // The row must not take the focus, or the on-screen keyboard would close.
  row.addEventListener("pointerdown", (event) => event.preventDefault());
  row.addEventListener("click", (event) => {
    const { key, arrow, sticky } = event.target.dataset;
    const terminal = current();
    if (sticky) controlButton.ariaPressed = String(controlButton.ariaPressed !== "true");
    else if (key) terminal.input(key);
    else if (arrow) terminal.input(`\x1b${terminal.modes.applicationCursorKeysMode ? "O" : "["}${arrow}`);
    terminal.focus();
  });
}

// If the Ctrl button is pressed, releases it and returns the control character for `text`.
export function applyControlKey(text) {
  if (controlButton.ariaPressed !== "true" || text.length !== 1) return text;
  controlButton.ariaPressed = "false";
  return String.fromCharCode(text.toUpperCase().charCodeAt(0) & 0x1f);
}
