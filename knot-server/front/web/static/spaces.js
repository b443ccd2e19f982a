// The list of spaces: selection, bulk actions and keys. Tab visits only the current row; arrows move between rows.

import "./page.js";
import { call } from "./api.js";
import { actions } from "./forms.js";
import { shortcuts } from "./keys.js";
import { current, offers, press, setCurrent } from "./space-controls.js";
import { showProblem } from "./toasts.js";

const results = document.querySelector("#results");
const bar = document.querySelector(".bulk");
const rows = () => [...results.querySelectorAll("[data-space]")];
const box = (row) => row.querySelector("[type=checkbox]");
const selection = () => rows().filter((row) => box(row).checked);
const targets = (button) => selection().filter((row) => offers(row, button.dataset.needs));
let lastClicked = null;

function update() {
  const [all, count] = [rows(), selection().length];
  const visited = current?.isConnected ? current : all[0];
  for (const row of all) for (const control of row.querySelectorAll("a, button, input")) control.tabIndex = row === visited ? 0 : -1;
  bar.querySelector("output").value = `${count} selected`;
  for (const button of bar.querySelectorAll("[data-verb]")) button.ariaDisabled = targets(button).length === 0 || null;
  const head = results.querySelector("#select-all");
  if (head) Object.assign(head, { checked: count === all.length, indeterminate: count > 0 && count < all.length });
}

function select(some, checked) {
  for (const row of some) box(row).checked = checked;
  update();
}

function move(step) {
  const all = rows();
  const at = all.findIndex((row) => row.contains(document.activeElement));
  all[at < 0 ? 0 : at + step]?.querySelector(".name a").focus();
}

results.addEventListener("click", ({ target, shiftKey }) => {
  if (target.type !== "checkbox") return;
  const [all, row] = [rows(), target.closest("[data-space]")];
  if (!row) return select(all, target.checked);
  const ends = [row, shiftKey && lastClicked?.isConnected ? lastClicked : row].map((end) => all.indexOf(end));
  select(all.slice(Math.min(...ends), Math.max(...ends) + 1), target.checked);
  lastClicked = row;
});
results.addEventListener("focusin", ({ target }) => {
  setCurrent(target.closest("[data-space]") ?? current);
  update();
});
// Arrows also work if single keys are turned off.
document.querySelector("#list").addEventListener("keydown", (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || document.querySelector(":popover-open")) return;
  event.preventDefault();
  move(step);
});
bar.addEventListener("click", ({ target }) => {
  const button = target.closest("button");
  if (!button || button.ariaDisabled) return;
  if (button.dataset.verb) press(button, targets(button));
  else select(rows(), false);
});

// The button of the list "Left to do". The template needs the policy, and granting an element twice does no harm.
actions.set("allow-repositories", async (_, { policy, file }) => {
  for (const element of policy) await call("PUT", `/api/v1/host-policy/${encodeURIComponent(element)}`);
  await call("POST", "/api/v1/templates", file, { type: "application/yaml" });
  // Last, so that a server without internet access still allows repositories.
  const address = document.querySelector("#editor-address");
  if (!address?.value || (await addEditor({ url: address.value, sha256: address.dataset.sha256 }))) return "/";
  return undefined;
});

/**
 * Returns whether the editor was added. A failure gets a toast, because the form leaves the list with its step.
 * @param {{url: string, sha256: string}} release
 */
async function addEditor(release) {
  const line = document.querySelector("#editor-progress");
  const show = ({ arriving_bytes: bytes = 0 }) => (line.textContent = `Downloading the editor: ${Math.floor(bytes / 2 ** 20)} MiB so far.`);
  const timer = setInterval(() => call("GET", "/api/v1/editor").then(show, () => {}), 2000);
  show({});
  line.hidden = false;
  try {
    await call("POST", "/api/v1/editor", release);
    return true;
  } catch (error) {
    showProblem(`Repositories are allowed. ${error.message[0].toUpperCase()}${error.message.slice(1)}`);
    return false;
  } finally {
    clearInterval(timer);
    line.hidden = true;
  }
}

shortcuts.set("j", () => move(1));
shortcuts.set("k", () => move(-1));
shortcuts.set("x", ({ target }) => target.closest("[data-space]")?.querySelector("[type=checkbox]").click());
document.addEventListener("renewed", update);
update();
