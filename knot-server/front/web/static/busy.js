// Buttons that wait for the server. They keep their place and width, and take no second click.

import { cloneTemplate } from "./toasts.js";

// Whether the first click of the current double click has started an action.
let acted = false;

// The action can end between two clicks. The second would then hit whatever has taken the button's place.
addEventListener("click", (event) => {
  if (event.detail <= 1) acted = false;
  if (!acted) return;
  event.preventDefault();
  event.stopImmediatePropagation();
}, { capture: true });

// Runs an action while a spinner replaces the button's icon. Does nothing if the last action has not ended.
export async function whileBusy(button, action) {
  if (button.ariaBusy === "true") return;
  acted = true;
  const icon = button.querySelector(".icon");
  const spinner = icon && cloneTemplate("#spinner");
  button.ariaBusy = "true";
  icon?.replaceWith(spinner);
  try {
    await action();
  } finally {
    spinner?.replaceWith(icon);
    button.ariaBusy = null;
  }
}
