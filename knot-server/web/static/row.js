// A space in the list or on its own page: its state, its buttons, and the menu that all rows share.

import { call, redirectToSignIn } from "./api.js";
import { whileBusy } from "./busy.js";
import { confirmDialog } from "./dialogs.js";
import { parts, setPart, showPart, showStatus } from "./live.js";
import { showTime } from "./page.js";
import { hueOf, initialsOf } from "./people.js";
import { clearProblem, showProblem } from "./toasts.js";

const menu = document.querySelector("#space-menu");
// The row that the menu belongs to.
let menuRow = null;

// Updates a row from the API's `Space`. Must be consistent with the methods of SpaceRow (src/pages/spaces.rs).
export function fill(row, space) {
  const { desired, observed } = space;
  const focused = row.contains(document.activeElement) ? document.activeElement : null;
  row.dataset.desired = desired;
  row.dataset.observed = observed;
  for (const part of ["name", "owner", "template", "home"]) setPart(row, part, space[part] ?? "");
  showStatus(row, observed, explain(space));
  showTime(parts(row, "since")[0], space.since);
  showPart(row, "since-line", space.since);
  showPart(row, "update", space.update_available);
  showPart(row, "conflict", space.conflicts?.length > 0);
  setPart(row, "cause", space.cause ?? "");
  for (const banner of parts(row, "cause-banner")) {
    banner.hidden = !space.cause;
    banner.dataset.status = observed === "failed" ? "failed" : space.home_reachable ? "warning" : "offline";
  }
  for (const tile of parts(row, "tile")) {
    tile.dataset.hue = hueOf(space.template);
    tile.title = space.template;
  }
  for (const avatar of parts(row, "avatar")) {
    avatar.dataset.hue = hueOf(space.owner);
    avatar.textContent = initialsOf(space.owner);
  }
  fillMainButton(row, space);
  setLinks(row, space);
  if (menuRow === row) fillMenu();
  // If the focused button was hidden, keyboard users keep their place on the one that has replaced it.
  if (focused?.hidden) row.querySelector("[data-part=terminal]:not([hidden]), [data-action=start]:not([hidden])")?.focus();
}

// Explains a state in a few words.
function explain({ desired, observed, home, home_reachable, moving_to, cause, health }) {
  if (!home_reachable) return `${home} is offline`;
  if (moving_to && cause && observed !== "failed") return `moving to ${moving_to}: ${cause}`;
  if (moving_to) return `moving to ${moving_to}`;
  if (cause) return cause;
  if (desired === "running" && ["created", "stopped"].includes(observed)) return "start requested";
  if (desired === "stopped" && ["provisioning", "starting", "running"].includes(observed)) return "stop requested";
  return health && !health.healthy ? `unhealthy: ${health.message}` : "";
}

// Shows the button that starts the space, or the one that opens a terminal.
function fillMainButton(row, { desired, observed, disabled_features }) {
  const failed = observed === "failed";
  const offersStart = may(row, "run") && !isDeleting(row) && (desired === "stopped" || failed);
  row.querySelector("[data-action=start]").hidden = !offersStart;
  setPart(row, "start", failed ? "Retry" : "Start");
  showPart(row, "terminal", !offersStart && may(row, "enter") && !disabled_features?.includes("terminal"));
}

function setLinks(row, { id, observed, template_id }) {
  const page = `/spaces/${encodeURIComponent(id)}`;
  for (const link of row.querySelectorAll("a[data-part=name]")) link.href = page;
  for (const link of row.querySelectorAll("a[data-part=template]")) link.href = `/templates/${encodeURIComponent(template_id)}`;
  const [terminal] = parts(row, "terminal");
  const isRunning = observed === "running";
  terminal.ariaDisabled = isRunning ? null : "true";
  if (isRunning) terminal.href = `${page}/terminal`;
  else terminal.removeAttribute("href");
}

function may(row, action) {
  return row.dataset.may.split(" ").includes(action);
}

function isDeleting(row) {
  return ["deleting", "gone"].includes(row.dataset.observed);
}

// Makes the menu belong to a row.
export function attachMenu(row) {
  menuRow = row;
  fillMenu();
}

function fillMenu() {
  const { space, desired, observed } = menuRow.dataset;
  const shown = {
    start: may(menuRow, "run") && (desired === "stopped" || observed === "failed"),
    stop: may(menuRow, "run") && desired === "running",
    restart: may(menuRow, "run") && desired === "running",
    delete: may(menuRow, "delete"),
  };
  for (const button of menu.querySelectorAll("[data-action]")) {
    button.hidden = !shown[button.dataset.action];
    button.disabled = isDeleting(menuRow);
  }
  menu.querySelector("hr").hidden = !shown.delete;
  for (const link of menu.querySelectorAll("[data-href]")) link.href = link.dataset.href.replace("{id}", encodeURIComponent(space));
}

// Makes the buttons of all rows and the menu work. Calls `onUpdate(space)` with the API's responses.
export function handleActions(onUpdate) {
  document.addEventListener("click", async ({ target }) => {
    const opener = target.closest("[popovertarget=space-menu]");
    if (opener) return attachMenu(opener.closest("[data-space]"));
    const button = target.closest("[data-action]");
    if (!button) return;
    const row = menu.contains(button) ? menuRow : button.closest("[data-space]");
    menu.hidePopover();
    const path = `/api/v1/spaces/${encodeURIComponent(row.dataset.space)}`;
    const { action } = button.dataset;
    if (action !== "delete") return whileBusy(button, () => request("POST", `${path}/${action}`, onUpdate));
    const [name] = parts(row, "name");
    const confirmed = await confirmDialog(document.querySelector("#delete"), { name: name.textContent });
    if (confirmed) await request("DELETE", path, onUpdate);
  });
}

// Sends a request for a space. The response contains the space's new state; an event with the same state may arrive
// before or after it.
async function request(method, path, onUpdate) {
  clearProblem();
  try {
    const space = await call(method, path);
    if (space?.id) onUpdate(space);
  } catch (error) {
    if (error.status === 401) return redirectToSignIn();
    showProblem(error.message);
  }
}
