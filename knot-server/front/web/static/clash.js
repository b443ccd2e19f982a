// Saves an edit together with the heads that it is based on. If another user has changed the same field since, the
// dialog of clash.html asks which value to keep. Of a text, it asks only about the lines that both have changed.

import { call } from "./api.js";
import { confirmDialog } from "./dialogs.js";
import { showMessage } from "./messages.js";
import { showTime } from "./times.js";
import { cloneTemplate } from "./toasts.js";

// Values with more characters are shown in smaller type.
const MAX_SHORT_VALUE = 30;
const UNPROCESSABLE = 422;

const dialog = document.querySelector("#clash");
const fields = dialog?.querySelector(".stack");
dialog?.querySelector("[type=button]").addEventListener("click", () => dialog.close());

// Returns the response, or false if the user wants to keep editing.
export async function saveMerged(method, path, body, heads) {
  // The fieldset of each clash so far, by field.
  const asked = new Map();
  for (;;) {
    const choices = [...asked.values()].map(choiceOf);
    try {
      return await call(method, path, { ...body, heads: heads.split(","), choices });
    } catch (error) {
      const isBadChoice = asked.size > 0 && error.status === UNPROCESSABLE;
      if (!dialog || !(error.code === "clash" || isBadChoice)) throw error;
      for (const clash of error.clashes) asked.set(clash.field, fieldsetFor(clash));
      fields.replaceChildren(...asked.values());
      if (!(await ask(isBadChoice ? error.message : ""))) return false;
    }
  }
}

function fieldsetFor(clash) {
  const fieldset = cloneTemplate("#clash-field");
  Object.assign(fieldset.dataset, { field: clash.field, revision: clash.revision });
  for (const element of fieldset.querySelectorAll("[data-text]")) {
    element.textContent = clash[element.dataset.text] || "No value";
    element.classList.toggle("long", Math.max(clash.mine.length, clash.theirs.length) > MAX_SHORT_VALUE);
  }
  for (const radio of fieldset.querySelectorAll("input")) radio.name = `choice/${clash.field}`;
  showTime(fieldset.querySelector("time"), clash.time);
  // A copy makes it easy to combine two versions of a script.
  if (clash.mine.includes("\n")) fieldset.querySelector("textarea").value = clash.mine;
  if (clash.lines) showLines(fieldset, clash.lines);
  return fieldset;
}

// Offers the merged text with either side of the lines that clash, and marks these.
function showLines(fieldset, parts) {
  const textOf = (side) => parts.map((part) => part.merged ?? part[side]).join("");
  const elementOf = (tag, textContent) => Object.assign(document.createElement(tag), { textContent });
  for (const side of ["mine", "theirs"]) {
    const code = fieldset.querySelector(`[data-text=${side}]`);
    code.className = "long text";
    code.replaceChildren(...parts.map((part) => (part.merged ? elementOf("span", part.merged) : elementOf("mark", part[side]))));
    for (const mark of code.querySelectorAll("mark:empty")) mark.append(elementOf("em", "No lines"));
    fieldset.querySelector(`[value=${side}]`).dataset.merged = textOf(side);
  }
  fieldset.querySelector("textarea").value = textOf("mine");
  fieldset.querySelector("[data-if-lines]").hidden = false;
}

function choiceOf(fieldset) {
  const { value, dataset } = fieldset.querySelector(":checked");
  const third = value === "typed" ? fieldset.querySelector("textarea").value : dataset.merged;
  return { ...fieldset.dataset, use: third === undefined ? value : { value: third } };
}

function ask(problem) {
  const answer = confirmDialog(dialog, {});
  dialog.querySelector(".error").hidden = !problem;
  showMessage(dialog.querySelector(".error span"), problem);
  for (const code of dialog.querySelectorAll("code.text")) code.scrollTop = code.querySelector("mark").offsetTop - code.clientHeight / 3;
  return answer;
}
