// Dialogs that ask before something permanent, and that show a secret once.

import { copyText } from "./clipboard.js";

// Opens a dialog with these texts in its parts. Returns whether the user confirmed it.
export async function confirmDialog(dialog, texts) {
  fillParts(dialog, texts);
  return (await open(dialog)) === "go";
}

// Shows a text that the server sends only once, with a button that copies it. Returns once the user has closed it.
export async function reveal(text) {
  const dialog = document.querySelector("#reveal");
  fillParts(dialog, { text });
  const copy = dialog.querySelector("[data-copy]");
  copy.lastChild.textContent = " Copy";
  copy.onclick = async () => {
    if (await copyText(text)) copy.lastChild.textContent = " Copied";
    else getSelection().selectAllChildren(dialog.querySelector("code"));
  };
  await open(dialog);
  fillParts(dialog, {});
}

function fillParts(dialog, texts) {
  for (const element of dialog.querySelectorAll("[data-part]")) element.textContent = texts[element.dataset.part] ?? "";
}

async function open(dialog) {
  dialog.returnValue = "cancel";
  dialog.showModal();
  await new Promise((closed) => dialog.addEventListener("close", closed, { once: true }));
  return dialog.returnValue;
}
