// Keyboard shortcuts. A key, or two after each other, clicks the element that has them in data-key.

import { openPalette } from "./palette.js";

const SETTING = "knot.keys";
// How long `g` waits for the second key, in milliseconds.
const SEQUENCE_TIMEOUT = 1_500;

const enabled = document.querySelector("#single-keys");
// Functions for keys that do more than click.
export const shortcuts = new Map([["/", () => document.querySelector("main [type=search]")?.select()]]);
let previous = null;

enabled.checked = localStorage.getItem(SETTING) !== "off";
enabled.addEventListener("change", () => localStorage.setItem(SETTING, enabled.checked ? "on" : "off"));

document.addEventListener("keydown", (event) => {
  const action = !event.defaultPrevented && actionFor(event);
  if (!action) return;
  event.preventDefault();
  action();
});

function actionFor(event) {
  const [target] = event.composedPath();
  if (event.ctrlKey || event.metaKey) {
    if (event.key === "k") return openPalette;
    const button = event.key === "Enter" && document.querySelector('[aria-keyshortcuts="Control+Enter"]');
    return button && (() => button.click());
  }
  const isTyping = target.isContentEditable || target.matches("textarea, select, input:not([type=checkbox], [type=radio])");
  if (isTyping || event.altKey || document.querySelector("dialog:is([open], :popover-open)")) return null;
  const menu = document.querySelector(".menu:popover-open");
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (menu && step) return () => moveInMenu(menu, step);
  if (!enabled.checked) return null;
  const follows = previous?.key === "g" && event.timeStamp - previous.timeStamp < SEQUENCE_TIMEOUT;
  const keys = follows ? `g ${event.key}` : event.key;
  previous = event;
  const element = !event.repeat && document.querySelector(`[data-key="${CSS.escape(keys)}"]`);
  return element ? () => element.click() : shortcuts.has(keys) && (() => shortcuts.get(keys)(event));
}

function moveInMenu(menu, step) {
  const items = [...menu.querySelectorAll(":is(a, button):not([hidden])")];
  const at = items.indexOf(document.activeElement);
  items.at(at < 0 ? Math.min(step, 0) : (at + step) % items.length)?.focus();
}
