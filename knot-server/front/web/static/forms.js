// Sends forms to the API. The attributes of a form describe the request:
//
//   data-method, data-path   method and path; `{name}` in the path stands for the field of that name, and an empty
//                            query parameter is left out
//   data-changed             send only changed fields, and those with data-always. Without data-heads, a changed list
//                            `a` comes with `a_before`, so that the server saves only the differences
//   data-heads               the state that the form was loaded from; later edits of others are kept (clash.js)
//   data-ask                 id of a dialog to confirm first; data-name and the fields fill in its text
//   data-once                the request is repeated after a lost response, and takes effect once (repeat.js)
//   data-reveal              field of the response to show, as it is not shown again
//   data-done                message after success; the `effects` of the response follow it
//   data-then                address to go to after success; `{id}` stands for that field of the response
//   data-undo                path that undoes the request if it receives the same body
//   data-draft               name under which the browser keeps unsaved input (drafts.js)
//   data-action              name of a function in `actions` that sends the form instead
//
// data-as of a field says how its value goes into the body; `path` leaves it out. If an error names a field, it is
// shown at the element with that data-field, otherwise at the end of the form. If the page has a dialog with the code
// of an error (data-code), it opens. When the user confirms it, the request is sent again, with the contents of
// data-adds in its body, or in the query of a DELETE.
//
// All forms have method="dialog", which does nothing by itself. If a user submits a form before this module has loaded,
// loading.js submits it again. Afterwards the affected part of the page is fetched again (renew.js).

import { call } from "./api.js";
import { whileBusy } from "./busy.js";
import { confirmDialog, reveal } from "./dialogs.js";
import { discardDraft } from "./drafts.js";
import { showMessage } from "./messages.js";
import { isChanged, refresh } from "./renew.js";
import { callOnce } from "./repeat.js";
import { announce, cloneTemplate, showProblem as showToast } from "./toasts.js";

// Functions (form, body) that send a form, by name. They return the address to go to.
export const actions = new Map();

const GIB = 2 ** 30;

document.addEventListener("submit", async (event) => {
  const { target: form, submitter } = event;
  if (form.dataset.form === undefined) return;
  event.preventDefault();
  clearProblems(form);
  const dialog = form.dataset.ask && document.querySelector(`#${form.dataset.ask}`);
  if (dialog && !(await confirmDialog(dialog, { ...form.dataset, ...fieldValues(form) }))) return;
  await whileBusy(submitter, () => submit(form));
});

// Typing into a card chooses it.
document.addEventListener("input", ({ target }) => {
  if (target.matches(".choice textarea")) target.closest(".choice").querySelector("[type=radio]").checked = true;
});

async function submit(form) {
  try {
    const next = await send(form);
    if (next === false) return;
    discardDraft(form);
    // The button stays busy until the next page is there.
    if (next) return await leave(next);
    const { done, effects, undo } = form.dataset;
    const body = collectBody(form);
    form.closest("[popover]")?.hidePopover();
    // The request has succeeded, so a failure to refresh the page is not reported.
    await refresh(form).catch(() => {});
    if (form.isConnected) form.reset();
    announce([done, effects].filter(Boolean).join(" "), undo && "Undo", () => call("POST", undo, body));
  } catch (error) {
    showProblem(form, error);
  }
}

// Opens another page. Returns if the user comes back to this one.
function leave(address) {
  location.assign(address);
  return new Promise((back) => addEventListener("pageshow", back, { once: true }));
}

// Sends a form. Returns the address to go to, or false if the user cancelled a dialog that the API's answer opened.
async function send(form) {
  const body = collectBody(form);
  const action = actions.get(form.dataset.action ?? form.dataset.form) ?? callApi;
  const added = {};
  for (const confirmed = new Set(); ; ) {
    try {
      return await action(form, { ...body, ...added }, added);
    } catch (error) {
      const dialog = error.code && document.querySelector(`dialog[data-code="${error.code}"]`);
      if (!dialog || confirmed.has(dialog)) throw error;
      confirmed.add(dialog);
      if (!(await confirmDialog(dialog, { detail: error.message }))) return false;
      Object.assign(added, JSON.parse(dialog.dataset.adds));
    }
  }
}

async function callApi(form, body, added = {}) {
  const { method, once, reveal: secret, then } = form.dataset;
  const path = form.dataset.path
    .replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(form.elements[name].value.trim()))
    .replace(/\?\w+=$/, "");
  if (form.dataset.heads) {
    const { saveMerged } = await import("./clash.js");
    return (await saveMerged(method, path, body, form.dataset.heads)) && then;
  }
  const query = String(new URLSearchParams(added));
  const request = method === "DELETE" ? [method, query ? `${path}?${query}` : path, undefined] : [method, path, body];
  const response = await (once === undefined ? call(...request) : callOnce(form, ...request));
  form.dataset.effects = response?.effects?.join(" ") ?? "";
  if (secret) {
    form.closest("[popover]")?.hidePopover();
    await reveal([response[secret]].flat().join("\n"));
  }
  return then?.replace(/\{(\w+)\}/, (_, name) => encodeURIComponent(response?.[name]));
}

// Returns the request body for a form.
function collectBody(form) {
  const body = {};
  const changedOnly = form.dataset.changed !== undefined;
  for (const control of form.elements) {
    const { name, value } = control;
    const included = !changedOnly || isChanged(control) || control.dataset.always !== undefined;
    if (!name || control.disabled || (!included && control.dataset.as !== "listed")) continue;
    const as = control.dataset.as ?? (control.type === "checkbox" ? "bool" : "text");
    if (as === "text") body[name] = value;
    else if (as === "bool") body[name] = control.checked;
    else if (as === "json") body[name] = JSON.parse(value);
    else if (as === "merge") Object.assign(body, JSON.parse(value));
    else if (as === "time-zone") body[name] = Intl.DateTimeFormat().resolvedOptions().timeZone;
    else if (as === "words") addWords(body, form, control);
    else if (as === "each") (body[name] ??= []).push(value);
    else if (as === "optional" && value) body[name] = value;
    else if (as === "number" && value) body[name] = Number(value);
    else if (as === "gib" && value) body[name] = Math.round(Number(value) * GIB);
    else if (as === "chosen" && control.checked) body[name] = control.parentElement.querySelector("textarea")?.value ?? value;
    else if (as === "listed") addList(body, form, control, changedOnly);
    else if (as === "parameter") addParameter(body, control, changedOnly);
    else if (as === "take-parameter" && control.checked) (body.parameters ??= {})[parameterName(control)] = null;
  }
  if (changedOnly && form.querySelector('[data-as="parameter"], [data-as="take-parameter"]')) body.parameters ??= {};
  for (const pair of form.querySelectorAll('[data-as="port"]')) addAltName(body, pair);
  // A field `a/b` is part of the object `a`.
  for (const [name, outer, inner] of Object.keys(body).map((name) => [name, ...name.split("/")])) {
    if (!inner) continue;
    (body[outer] ??= {})[inner] = body[name];
    delete body[name];
  }
  return body;
}

// Adds the complete list if any of its checkboxes was changed.
function addList(body, form, control, changedOnly) {
  const boxes = [...form.querySelectorAll(`[name="${control.name}"]`)];
  if (changedOnly && !boxes.some(isChanged)) return;
  body[control.name] = boxes.filter((box) => box.checked).map((box) => box.value);
  if (sendsEarlierLists(form)) body[`${control.name}_before`] = boxes.filter((box) => box.defaultChecked).map((box) => box.value);
}

/**
 * Adds the words of a text field as a list.
 * @param {Record<string, unknown>} body
 * @param {HTMLFormElement} form
 * @param {HTMLInputElement} control
 */
function addWords(body, form, { name, value, defaultValue }) {
  const [now, before] = [value, defaultValue].map((text) => text.split(/[\s,]+/).filter(Boolean));
  body[name] = now;
  if (sendsEarlierLists(form)) body[`${name}_before`] = before;
}

/** @param {HTMLFormElement} form */
function sendsEarlierLists({ dataset }) {
  return dataset.changed !== undefined && dataset.heads === undefined;
}

// An empty field means no value: a new space gets the template's default, and an existing one loses its value.
function addParameter(body, control, changedOnly) {
  const name = parameterName(control);
  const { value } = control;
  if (value !== "") (body.parameters ??= {})[name] = value;
  else if (changedOnly) (body.parameters ??= {})[name] = null;
}

// The names of these controls have a prefix, so that a parameter cannot hide a property of `form.elements`.
function parameterName({ name }) {
  return name.slice("parameters/".length);
}

// Adds an alternative name and its port. If the user cleared or changed the name, the old one is removed.
function addAltName(body, pair) {
  const [name, number] = pair.querySelectorAll("input");
  if (!isChanged(name) && !isChanged(number)) return;
  const names = (body.alt_names ??= {});
  const before = name.defaultValue;
  const now = name.value.trim();
  if (before && before !== now && !(before in names)) names[before] = null;
  // The API reports a missing port.
  if (now) names[now] = Number(number.value) || 0;
}

function fieldValues(form) {
  const named = [...form.elements].filter(({ name }) => name);
  return Object.fromEntries(named.map(({ name, value }) => [name, value]));
}

// Shows an error at the field that it names, or at the end of the form.
function showProblem(form, error) {
  // A refresh may have replaced the form while its dialog was open.
  if (!form.isConnected) return showToast(error.message);
  const field = error.field && form.querySelector(`[data-field="${CSS.escape(error.field)}"]`);
  const problem = cloneTemplate("#refusal");
  problem.id = `refusal-${(showProblem.count = (showProblem.count ?? 0) + 1)}`;
  for (let details = field?.closest("details"); details; details = details.parentElement.closest("details")) details.open = true;
  (field ?? form).append(problem);
  showMessage(problem.querySelector("span"), error.message, Boolean(field));
  const control = field?.querySelector("input, select, textarea");
  if (!control) return problem.scrollIntoView({ block: "nearest" });
  control.ariaInvalid = "true";
  control.dataset.described = control.getAttribute("aria-describedby") ?? "";
  control.setAttribute("aria-describedby", `${control.dataset.described} ${problem.id}`.trim());
  control.focus();
}

function clearProblems(form) {
  for (const problem of form.querySelectorAll("[data-refusal]")) problem.remove();
  for (const control of form.querySelectorAll("[data-described]")) {
    control.ariaInvalid = null;
    control.setAttribute("aria-describedby", control.dataset.described);
    delete control.dataset.described;
  }
}
