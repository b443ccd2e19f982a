// The rolling update: restarts the spaces that run an older revision of a template, one after another.

import "./page.js";
import { call } from "./api.js";
import { refresh } from "./renew.js";
import { cloneTemplate } from "./toasts.js";

// A hidden page has no event stream, so the update polls. Times are in milliseconds.
const POLL_INTERVAL = 500;
const RESTART_TIMEOUT = 15 * 60_000;
const LABELS = { running: "Pause", pausing: "Pausing", paused: "Resume", failed: "Try again", done: "Close" };

const panel = document.querySelector("#update");
let state = "ready";

panel.addEventListener("click", ({ target, detail }) => {
  if (!target.closest("button") || detail > 1) return;
  if (state === "running") enter("pausing");
  else if (state === "done") close();
  else if (state !== "pausing") run();
});

addEventListener("beforeunload", (event) => state === "running" && event.preventDefault());
addEventListener("knot:leaving", () => state === "running" && enter("pausing"));

function enter(next) {
  state = next;
  panel.querySelector("button").textContent = LABELS[next];
}

async function run() {
  // The server lists only what is left to do.
  panel.dataset.own = "";
  enter("running");
  showProgress();
  for (const row of panel.querySelectorAll("[data-space]:not([data-done])")) {
    if (state === "pausing") return enter("paused");
    try {
      await update(row);
    } catch (error) {
      show(row, "failed", error.message);
      return enter("failed");
    }
    row.dataset.done = "";
    showProgress();
  }
  enter("done");
}

async function close() {
  delete panel.dataset.own;
  state = "ready";
  await refresh().catch(() => {});
}

async function update(row) {
  const path = `/api/v1/spaces/${encodeURIComponent(row.dataset.space)}`;
  const before = await call("GET", path).catch((error) => (error.status === 404 ? null : Promise.reject(error)));
  if (before?.desired !== "running") return show(row, "skipped", "no longer running");
  if (!before.home_reachable) return show(row, "skipped", `${before.home} is offline`);
  if (before.observed === "running" && !before.update_available) return show(row, "updated", "already restarted");
  const began = Date.now();
  show(row, "restarting", "");
  await call("POST", `${path}/restart`);
  while (!hasRestarted(before, await call("GET", path))) {
    if (Date.now() - began > RESTART_TIMEOUT) throw new Error("the start takes too long");
    await new Promise((elapsed) => setTimeout(elapsed, POLL_INTERVAL));
  }
  show(row, "updated", `restarted in ${Math.ceil((Date.now() - began) / 1000)} s`);
}

function hasRestarted(before, now) {
  if (now.desired === "stopped") throw new Error("stopped during the update");
  if (now.observed === "failed" && now.since !== before.since) throw new Error(now.cause);
  const refusal = now.restart_refusal;
  if (refusal && refusal.number !== before.restart_refusal?.number) throw new Error(refusal.message);
  return now.observed === "running" && now.generation !== before.generation;
}

function show(row, status, detail) {
  row.querySelector(".status").replaceWith(cloneTemplate(`#update-${status}`));
  row.querySelector(".main small").textContent = detail;
}

function showProgress() {
  const [done, all] = ["[data-done]", "[data-space]"].map((rows) => panel.querySelectorAll(rows).length);
  const percent = Math.round((100 * done) / all);
  panel.querySelector("output").textContent = `${done} of ${all} done`;
  panel.querySelector(".meter").ariaValueNow = percent;
  panel.querySelector(".meter rect").setAttribute("width", `${percent}%`);
}
