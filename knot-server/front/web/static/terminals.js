// The list of a space's terminals, where users open, rename and end them.

import { call } from "./api.js";
import { showMessage } from "./messages.js";
import { showTime } from "./times.js";

const pathOf = (space) => `/api/v1/spaces/${encodeURIComponent(space)}/terminals`;

// Returns the part of a terminal's id that stands for the user who opened it.
export const markOf = (id) => id.split("-")[0];

// Returns the running terminals, oldest first.
export async function listTerminals(space) {
  return (await call("GET", pathOf(space))).terminals;
}

// Ends a terminal, unless it has ended by itself or with its space.
export async function endTerminal(space, id) {
  await call("DELETE", `${pathOf(space)}/${id}`).catch((error) => {
    if (!["not_found", "not_running"].includes(error.code)) throw error;
  });
}

// Opens the dialog that renames a terminal.
export function askForName(space, id, name, changed) {
  const dialog = document.querySelector("#rename");
  const input = dialog.querySelector("input");
  dialog.querySelector(".error").hidden = true;
  dialog.querySelector("[type=button]").onclick = () => dialog.close();
  dialog.onsubmit = (event) => {
    event.preventDefault();
    attempt(dialog, async () => {
      await call("PATCH", `${pathOf(space)}/${id}`, { name: input.value });
      dialog.close();
      changed();
    });
  };
  input.value = name;
  dialog.showModal();
  input.select();
}

// Runs an action, and shows a failure in the dialog.
async function attempt(dialog, action) {
  const problem = dialog.querySelector(".error");
  problem.hidden = true;
  try {
    await action();
  } catch (error) {
    showMessage(problem.querySelector("span"), error.message);
    problem.hidden = false;
  }
}

// Returns a function that opens the list. `current()` returns the id of the active terminal.
export function terminalList(space, current, changed) {
  const dialog = document.querySelector("#terminals");
  const rows = dialog.querySelector("tbody");
  const row = dialog.querySelector("template");

  // Runs an action and updates the list.
  const run = (action) => attempt(dialog, async () => {
    await action();
    const terminals = await listTerminals(space);
    rows.replaceChildren(...terminals.map(renderRow));
    dialog.querySelector("table").hidden = terminals.length === 0;
    dialog.querySelector("[data-part=none]").hidden = terminals.length > 0;
    changed();
  });

  function renderRow(terminal) {
    const line = row.content.cloneNode(true);
    const part = (name) => line.querySelector(`[data-part="${name}"]`);
    const link = part("open");
    link.href = terminalAddress(terminal.id);
    link.dataset.opens = terminal.id;
    link.textContent = terminal.name;
    if (terminal.id === current()) link.ariaCurrent = "true";
    part("command").textContent = terminal.command;
    part("viewers").textContent = String(terminal.viewers);
    showTime(part("since"), terminal.since);
    const path = `${pathOf(space)}/${terminal.id}`;
    part("rename").addEventListener("submit", (event) => {
      event.preventDefault();
      const name = new FormData(event.target).get("name");
      run(() => call("PATCH", path, { name }));
    });
    part("name").value = terminal.name;
    part("end").addEventListener("click", () => run(() => endTerminal(space, terminal.id)));
    return line;
  }

  return () => {
    dialog.showModal();
    run(() => {});
  };
}

// Returns the address of a terminal's page. With `isNew`, that page creates the terminal unless it exists.
export function terminalAddress(terminal, isNew = false) {
  const url = new URL(location.href);
  url.searchParams.set("terminal", terminal);
  if (isNew) url.searchParams.set("new", "");
  else url.searchParams.delete("new");
  return url.pathname + url.search;
}
