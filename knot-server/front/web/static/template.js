// The page with the file of a template: checks the file while the user types, says what saving will cause, and saves it.

import "./page.js";
import { call, send } from "./api.js";
import { whileBusy } from "./busy.js";
import { saveMerged } from "./clash.js";
import { Editor } from "./editor.js";
import { withCode } from "./messages.js";
import { refresh } from "./renew.js";
import { readDraft, removeDraft, writeDraft } from "./template-draft.js";
import { announce, clearProblem, showProblem } from "./toasts.js";

// How long after the last key the file is checked, in milliseconds.
const CHECK_DELAY = 400;

const [host, saveButton, discardButton, verdict] = ["editor", "save", "discard", "verdict"].map((id) => document.getElementById(id));
const { template } = document.querySelector("#stored").dataset;
const mayEdit = host.dataset.readonly === undefined;
const draft = mayEdit ? readDraft() : null;
// The stored state that the text in the editor is based on.
let base = draft?.base ?? stored();
let newestHeads = stored().heads;
let nextCheck;

const editor = new Editor(host, draft?.file ?? base.file, { onEdit, onField });
editor.lock(!mayEdit);

// Returns the newest state that the page has received.
function stored() {
  const { children, dataset } = document.querySelector("#stored");
  return { file: [...children].map((line) => `${line.textContent}\n`).join(""), heads: dataset.heads };
}

function isEdited() {
  return editor.text !== base.file;
}

function showStored() {
  base = stored();
  editor.replace(base.file);
}

function onEdit() {
  scheduleCheck();
  if (isEdited()) writeDraft(editor.text, base);
  else removeDraft();
}

function onField({ name, line, description }) {
  const help = document.querySelector("#field-help");
  help.querySelector("h2").replaceChildren(...withCode(`\`${name}\``));
  help.querySelector("small").textContent = `line ${line}`;
  help.querySelector("p").replaceChildren(...withCode(description));
}

function scheduleCheck() {
  if (!mayEdit) return;
  discardButton.disabled = !isEdited();
  clearTimeout(nextCheck);
  nextCheck = setTimeout(check, CHECK_DELAY);
}

// Returns the error in the file, if there is one. A failed request is not reported: saving will do that.
async function check() {
  const file = editor.text;
  const request = { file, template, heads: base.heads?.split(",") };
  const checked = await send("POST", "/api/v1/template-checks", request).catch(() => null);
  if (!checked || file !== editor.text) return null;
  editor.showError(checked.error);
  verdict.hidden = !checked.error;
  verdict.querySelector(".why").textContent = checked.error ? `in line ${checked.error.line}` : "";
  showEffects(checked);
  return checked.error;
}

function showEffects({ error, after_restart: fields, outdated, missing_engine: engine, meanwhile, warnings = [] }) {
  const list = (names) => new Intl.ListFormat("en-GB").format(names.map((name) => `\`${name}\``));
  const effects = {
    invalid: error && String(error.line),
    unchanged: !error && !isEdited(),
    immediate: !error && isEdited() && fields.length === 0,
    nextStart: outdated === 0 && list(fields),
    restart: outdated > 0 && list(fields),
    spaces: warnings.join(" "),
    engine: engine && list([engine]),
    meanwhile: Object.entries(meanwhile).map(([author, changed]) => `${author} changed ${list(changed)}.`).join(" "),
  };
  for (const element of document.querySelectorAll("[data-effect]")) {
    const text = effects[element.dataset.effect];
    element.hidden = !text;
    if (text) element.querySelector("span")?.replaceChildren(...withCode(text));
  }
  document.querySelector("[data-effect=restart] strong")?.replaceChildren(`${outdated} running space${outdated === 1 ? "" : "s"}`);
}

async function save() {
  clearProblem();
  // The merged file replaces the text, so input until then would be lost.
  editor.lock(true);
  try {
    await (template ? saveChanges() : create());
  } catch (error) {
    if (error.code === "invalid_template" && (await check())) editor.goToError();
    else showProblem(error.message);
  } finally {
    editor.lock(false);
  }
}

async function create() {
  const created = await call("POST", "/api/v1/templates", editor.text, { type: "application/yaml" });
  removeDraft();
  location.assign(`/templates/${created.template.id}`);
}

async function saveChanges() {
  const saved = await saveMerged("PATCH", `/api/v1/templates/${template}`, { file: editor.text }, base.heads);
  if (!saved) return;
  removeDraft();
  // The heads stay until the merged file is there: with newer ones, this text would undo the edits of others.
  base = { ...base, file: editor.text };
  await refresh().catch(() => {});
  if (stored().heads === saved.template.heads.join()) showStored();
  scheduleCheck();
  announce(saved.outcome === "unchanged" ? "Nothing has changed." : "Template saved.");
}

function discard() {
  const discarded = { file: editor.text, base };
  showStored();
  onEdit();
  editor.focus();
  announce("Draft discarded.", "Undo", async () => {
    base = discarded.base;
    editor.replace(discarded.file);
    onEdit();
  });
}

document.addEventListener("renewed", () => {
  if (stored().heads === newestHeads) return;
  newestHeads = stored().heads;
  if (!isEdited()) showStored();
  scheduleCheck();
});

if (mayEdit) {
  saveButton.addEventListener("click", () => whileBusy(saveButton, save));
  discardButton.addEventListener("click", discard);
  verdict.addEventListener("click", () => editor.goToError());
  addEventListener("keydown", (event) => {
    if (event.key !== "s" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    saveButton.click();
  });
  if (draft) announce("Your unsaved changes are back.");
  scheduleCheck();
}
