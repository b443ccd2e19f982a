// The list of a space's terminals, where users open, rename and end them.

import { call } from "./api.js";
import { showTime } from "./times.js";

// Returns a function that opens the list. `current()` returns the id of the terminal in this window.
export function terminalList(space, current) {
  const dialog = document.querySelector("#terminals");
  const rows = dialog.querySelector("tbody");
  const row = dialog.querySelector("template");
  const problem = dialog.querySelector(".error");
  const base = `/api/v1/spaces/${encodeURIComponent(space)}/terminals`;

  // Runs an action and updates the list, or shows why that failed.
  async function run(action) {
    problem.hidden = true;
    try {
      await action();
      const { terminals } = await call("GET", base);
      rows.replaceChildren(...terminals.map(renderRow));
      dialog.querySelector("table").hidden = terminals.length === 0;
      dialog.querySelector("[data-part=none]").hidden = terminals.length > 0;
    } catch (error) {
      problem.querySelector("span").textContent = error.message;
      problem.hidden = false;
    }
  }

  function renderRow(terminal) {
    const line = row.content.cloneNode(true);
    const part = (name) => line.querySelector(`[data-part="${name}"]`);
    const link = part("open");
    link.href = terminalAddress(terminal.id);
    link.textContent = terminal.name;
    if (terminal.id === current()) link.ariaCurrent = "true";
    part("command").textContent = terminal.command;
    part("viewers").textContent = String(terminal.viewers);
    showTime(part("since"), terminal.since);
    const path = `${base}/${terminal.id}`;
    part("rename").addEventListener("submit", (event) => {
      event.preventDefault();
      const name = new FormData(event.target).get("name");
      run(() => call("PATCH", path, { name }));
    });
    part("name").value = terminal.name;
    part("end").addEventListener("click", () => run(() => call("DELETE", path)));
    return line;
  }

  return () => {
    dialog.showModal();
    run(() => {});
  };
}

// Returns the address of a terminal's page; with null, that of a new terminal. Keeps the other query parameters.
export function terminalAddress(terminal) {
  const url = new URL(location.href);
  if (terminal) url.searchParams.set("terminal", terminal);
  else url.searchParams.delete("terminal");
  return url.pathname + url.search;
}
