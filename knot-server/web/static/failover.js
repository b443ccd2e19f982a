// Moves a page to another server when its own one has failed. The session and the storage keys that begin with `knot.`
// go along. Just before, `window` gets the event `knot:leaving`; listeners can add entries for the next page's
// sessionStorage to its `detail`.

import { delay } from "./api.js";
import { announce } from "./toasts.js";

// All times are in milliseconds. A server that loses power closes no connection, so a visible page checks on it.
const CHECK_INTERVAL = 10_000;
const REQUEST_TIMEOUT = 4_000;
// Keys that are pressed while the next page loads reach neither page. So the move waits for a pause.
const TYPING_PAUSE = 1_500;
const MAX_TYPING_WAIT = 60_000;
// If the page is still here after this time, the user has cancelled the move.
const LEAVE_TIMEOUT = 30_000;
// Maximum size of the entries from each of the two storages, in bytes.
const MAX_CARRIED = 2_000_000;

// The other servers and the ticket for them, or null. The ticket is never stored, and never part of an address.
let plan = null;
let attempt = null;
let lastKey = -Infinity;

// Leaves for another server if this one is down and the other one is ready. Resolves to false if the page stays.
export async function moveOn() {
  attempt ??= tryToLeave().finally(() => (attempt = null));
  return attempt;
}

// Gets a ticket for the current session. Returns false if the server does not respond.
export async function prepareMove() {
  try {
    const response = await request("/failover/ticket");
    if (response.ok) plan = await response.json();
    document.documentElement.dataset.failover = plan ? "ready" : "off";
    return response.status < 500;
  } catch {
    return false;
  }
}

async function tryToLeave() {
  if (!plan || (await responds("/readyz"))) return false;
  const { targets, ticket } = plan;
  const probes = targets.map(async (origin) => ((await responds(`${origin}/failover`)) ? origin : Promise.reject()));
  const target = await Promise.any(probes).catch(() => null);
  // The user's own network may have returned since the first check.
  if (!target || (await responds("/readyz"))) return false;
  const deadline = performance.now() + MAX_TYPING_WAIT;
  while (performance.now() < Math.min(deadline, lastKey + TYPING_PAUSE)) await delay(TYPING_PAUSE / 10);
  leave(target, ticket);
  await delay(LEAVE_TIMEOUT);
  return false;
}

function leave(target, ticket) {
  const detail = {};
  dispatchEvent(new CustomEvent("knot:leaving", { detail }));
  const storage = JSON.stringify({ local: carried(localStorage), session: carried({ ...sessionStorage, ...detail }) });
  const fields = { ticket, next: location.pathname + location.search + location.hash, storage };
  const form = create("form", { method: "post", action: `${target}/failover`, enctype: "text/plain", hidden: true });
  form.append(...Object.entries(fields).map(([name, value]) => create("input", { type: "hidden", name, value })));
  // With the usual policy of the pages, the browser would not tell the other server where the form comes from.
  document.head.append(create("meta", { name: "referrer", content: "strict-origin" }));
  document.body.append(form);
  form.submit();
  form.replaceChildren();
}

// Returns the entries to take along. If they do not fit, the largest ones stay behind.
function carried(storage) {
  const entries = Object.entries(storage).filter(([key]) => key.startsWith("knot."));
  entries.sort(([, a], [, b]) => a.length - b.length);
  let size = 0;
  return entries.filter((entry) => (size += new Blob([JSON.stringify(entry)]).size) <= MAX_CARRIED);
}

const request = (address) => fetch(address, { cache: "no-store", signal: AbortSignal.timeout(REQUEST_TIMEOUT) });
const responds = (address) => request(address).then(({ ok }) => ok, () => false);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);

for (const type of ["keydown", "input"]) addEventListener(type, () => (lastKey = performance.now()), { capture: true });
setInterval(async () => {
  if (document.hidden || document.documentElement.dataset.failover === "off") return;
  if (!(await prepareMove())) moveOn();
}, CHECK_INTERVAL);
announce(sessionStorage.getItem("arrival.notice"));
sessionStorage.removeItem("arrival.notice");
