// Short messages at the bottom of the page. Screen readers read them out.

import { showMessage } from "./messages.js";

// How long a confirmation stays, in milliseconds.
const DURATION = 6_000;

// Confirms something, for a few seconds. With a label, the toast has a button that calls `action`.
export function announce(text, label, action) {
  if (!text) return;
  const toast = add("#toast", text);
  const button = toast.querySelector("button");
  button.textContent = label;
  button.addEventListener("click", async () => {
    toast.remove();
    await action().catch((error) => showProblem(error.message));
  });
  if (!label) button.remove();
  const leave = () => (toast.matches(":hover, :focus-within") ? setTimeout(leave, DURATION) : toast.remove());
  setTimeout(leave, DURATION);
}

// Reports a failed action. The message stays until the user dismisses it or tries again.
export function showProblem(text) {
  clearProblem();
  const toast = add("#problem-toast", "");
  showMessage(toast.querySelector("span"), text);
  toast.querySelector("button").addEventListener("click", () => toast.remove());
}

export function clearProblem() {
  document.querySelector("#said [role=alert]")?.remove();
}

function add(template, text) {
  const toast = cloneTemplate(template);
  toast.querySelector("span").textContent = text;
  document.querySelector("#said").append(toast);
  return toast;
}

// Returns a copy of the first element in a <template>.
export function cloneTemplate(selector) {
  return document.querySelector(selector).content.firstElementChild.cloneNode(true);
}
