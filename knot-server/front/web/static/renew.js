// Refreshes the page: fetches it again, and morphs the elements that have data-renew. So only the server decides what a
// page looks like. Elements with data-own, and forms with unsaved input, stay as they are. A control with
// data-for loses its input when that attribute changes: a token is only for the address that it was typed for.
//
// Afterwards, the document receives the event `renewed`.

import { Problem } from "./api.js";
import { showTimes } from "./times.js";
import { cloneTemplate } from "./toasts.js";

const TIMEOUT = 15_000;

let running = null;
let queued = null;
// Elements whose forms have been saved, so that their input can be replaced.
const saved = new Set();
// The address that the page was rendered for.
let rendered = location.search;

// Refreshes the page, including any unsaved input in `element`. Calls during a refresh cause a single further one.
export function refresh(element = null) {
  if (element) saved.add(element);
  if (!running) return (running = fetchPage().finally(() => (running = null)));
  queued ??= running.catch(() => {}).then(() => {
    queued = null;
    return refresh();
  });
  return queued;
}

// Shows the same page with another query.
function show(query) {
  history.replaceState(null, "", location.pathname + (query.size ? `?${query}` : ""));
  // The event stream shows if the server is unreachable.
  refresh().catch(() => {});
}

// Filters apply while the user types.
for (const type of ["input", "submit"]) {
  document.addEventListener(type, (event) => {
    const form = event.target.form ?? event.target;
    if (form.role !== "search" || event.target.closest("[data-own]")) return;
    event.preventDefault();
    show(new URLSearchParams([...new FormData(form)].filter(([, value]) => value)));
  });
}

async function fetchPage() {
  const forced = [...saved];
  saved.clear();
  const { href, search } = location;
  // A list keeps its rows in their order until its address changes.
  const shown = search === rendered && document.querySelector("[data-shown]")?.dataset.shown;
  const headers = { accept: "text/html", ...(shown && { "knot-shown": shown }) };
  const response = await fetch(href, { headers, signal: AbortSignal.timeout(TIMEOUT) });
  if (response.redirected) throw new Problem({ status: 401 });
  // The space is gone. The promise never settles, so no further refresh interrupts the way to the list.
  if (response.status === 404 && document.querySelector("#space")) return new Promise(() => location.replace("/"));
  if (!response.ok) return;
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (search !== location.search) {
    // This response is for another address. Without a further event, the page would stay as it is.
    for (const element of forced) saved.add(element);
    refresh().catch(() => {});
    return;
  }
  rendered = search;
  morph(page, forced);
}

function morph(page, forced) {
  const focused = document.activeElement;
  const callbacks = {
    beforeNodeMorphed: (old, next) => !(old instanceof Element) || mayMorph(old, next, forced),
    beforeAttributeUpdated: (name) => name !== "open",
  };
  showTimes(page);
  document.title = page.title;
  for (const part of document.querySelectorAll("[data-renew]")) {
    const next = page.getElementById(part.id);
    if (!next) continue;
    next.remove();
    Idiomorph.morph(part, next, { callbacks });
  }
  document.dispatchEvent(new Event("renewed"));
  // Otherwise keyboard users would start at the top of the page again.
  if (!focused.isConnected) (document.getElementById(focused.id) ?? document.querySelector("#main")).focus({ preventScroll: true });
}

function mayMorph(old, next, forced) {
  if (forced.length === 0 && old.isEqualNode(next)) return false;
  if (old instanceof HTMLInputElement && old.dataset.for !== next.dataset?.for) old.value = "";
  if (old.matches("[data-own], dialog[open], [role=search] input:focus, [form]:focus")) return false;
  if (forced.some((element) => element.contains(old))) return true;
  if (old.ariaBusy === "true") return false;
  if (!old.matches("form:not([role=search])") || !isInUse(old)) return true;
  noteEdits(old, next);
  return false;
}

function isInUse(form) {
  return form.querySelector('[aria-busy="true"], [data-refusal]') || [...form.elements].some(isChanged);
}

// Says which fields another user has saved since the form was loaded.
function noteEdits(form, next) {
  for (const theirs of next.querySelectorAll("[data-writer]")) {
    const ours = form.elements[theirs.name];
    ours.parentElement.querySelector(".banner")?.remove();
    if ([ours.defaultValue, ours.value].includes(theirs.defaultValue)) continue;
    const note = cloneTemplate("#edited");
    note.querySelector("strong").textContent = theirs.dataset.writer;
    note.querySelector("q").textContent = theirs.defaultValue;
    ours.after(note);
  }
}

// Whether the user has changed a control.
export function isChanged(control) {
  if (control.type === "checkbox" || control.dataset.as === "chosen") return control.checked !== control.defaultChecked;
  if (control.tagName === "SELECT") {
    const options = [...control.options];
    const first = options.find((option) => option.defaultSelected) ?? options.find((option) => !option.disabled);
    return control.value !== (first?.value ?? "");
  }
  return control.defaultValue !== undefined && control.value !== control.defaultValue;
}
