// Restarts the spaces that run an older revision of a template, one after another.

import { call, redirectToSignIn } from "./api.js";
import { subscribe } from "./live.js";
import { clearProblem, showProblem } from "./toasts.js";

const parts = (root, part) => root.querySelectorAll(`[data-part="${part}"]`);
const panel = document.querySelector("#update");
// Receives the changes of all spaces while a restart is in progress.
let onSpace = null;

if (panel) {
  const [button] = parts(panel, "go");
  button.addEventListener("click", async () => {
    button.disabled = true;
    clearProblem();
    for (const row of panel.querySelectorAll("[data-space]:not([data-done])")) {
      const [state] = parts(row, "state");
      state.textContent = "restarting";
      try {
        await restart(row.dataset.space);
        state.textContent = "updated";
        row.dataset.done = "";
      } catch (error) {
        if (error.status === 401) return redirectToSignIn();
        state.textContent = "failed";
        showProblem(error.message);
        button.disabled = false;
        return;
      }
    }
    button.hidden = true;
  });
  subscribe({ space: (space) => onSpace?.(space) }, async () => {
    const { spaces } = await call("GET", "/api/v1/spaces");
    for (const space of spaces) onSpace?.(space);
  });
}

// Restarts a space and waits until it is running. Fails if the space fails or is stopped.
async function restart(id) {
  const path = `/api/v1/spaces/${encodeURIComponent(id)}`;
  const before = await call("GET", path);
  const restarted = new Promise((resolve, reject) => {
    onSpace = (space) => {
      if (space.id !== id || space.generation === before.generation) return;
      if (space.observed === "running") resolve();
      else if (space.observed === "failed") reject(new Error(`${space.name}: ${space.cause ?? "the start failed"}`));
      else if (space.desired === "stopped") reject(new Error(`${space.name} was stopped during the update`));
    };
  });
  restarted.catch(() => {});
  try {
    await call("POST", `${path}/restart`);
    await restarted;
  } finally {
    onSpace = null;
  }
}
