// Asks the server about the space. Says why the editor has lost it, and moves the window if the server has failed.
//
// VS Code reconnects by itself while its address leads to any working server. `ports/follow.rs` of the server defines
// the requests.

import { hide, show } from "./dialog.js";
import { forget, keep, pack } from "./state.js";

// All times are in milliseconds.
const INTERVAL = 1_000;
const REQUEST_LIMIT = 2_500;
/** How long the server may be silent. A move takes seconds too, and a working connection has a sign of life in this time. */
const PATIENCE = 5_000;
const KEY_ATTEMPTS = 10;
const NO_ACCESS = {
  title: "The editor has lost its access",
  detail: "Your session or your right to this space has ended, or the space has been renamed or deleted. Your last edits may not be saved.",
};

const sockets = new Set();
let hasClosed = false;
/** When the server first failed to answer, unless it has worked since. */
let silentSince = null;
/** The first and the latest status of the space. */
let [first, latest] = [];
/** Whether the page is leaving, and whether it has all unsaved work with it. */
let [isLeaving, isSafe] = [false, false];
/** The page leaves by itself only once for each loss, so that the user can stay. */
let hasTried = false;

// VS Code would ask the user about the text that goes along.
addEventListener("beforeunload", (event) => isSafe && event.stopImmediatePropagation(), { capture: true });

/** Follows one of VS Code's connections to the space. */
export function observe(socket) {
  socket.addEventListener("open", () => sockets.add(socket));
  socket.addEventListener("message", () => (silentSince = null));
  socket.addEventListener("close", () => {
    sockets.delete(socket);
    hasClosed = true;
  });
}

export async function watch() {
  for (;;) {
    if (!isLeaving && !(document.hidden && first)) await check();
    await delay(INTERVAL);
  }
}

/** Returns the key for the state of this user's windows. */
export async function requestKey() {
  for (let attempt = 0; attempt < KEY_ATTEMPTS; attempt++) {
    const key = (await ask())?.key;
    if (key) return key;
    await delay(INTERVAL);
  }
  throw new Error("the server has no key for it");
}

export function reportLoss(error) {
  const detail = `The last seconds of unsaved text may be missing, so check your files (${error.message || error.name}).`;
  show({ title: "Cannot restore the previous window", detail, isLasting: true });
}

async function check() {
  const began = performance.now();
  const status = await ask();
  if (status?.generation) [first, latest] = [first ?? status, status];
  silentSince = status?.is_ready ? null : (silentSince ?? began);
  if (silentSince !== null && performance.now() - silentSince >= PATIENCE && (await offerMove())) return;
  // A window that still works is never interrupted.
  const isCutOff = hasClosed && sockets.size === 0;
  if (isCutOff && status?.isRefused) {
    // The next page may have another host, so VS Code must still ask about unsaved text.
    show({ ...NO_ACCESS, action: { label: "Reload", run: () => leave(NO_ACCESS, here(), () => keep().then(() => false)) } });
  } else if (isCutOff && status?.notice) {
    const { title, detail, label, url } = status.notice;
    const action = { label, run: () => leave({ title, detail }, url ?? here(), keep) };
    show({ title, detail: `${detail} Your unsaved text returns with the editor.`, action });
  } else if (isCutOff && status?.generation && status.generation !== first.generation) {
    const notice = { title: "The space has restarted", detail: "The editor opens again, with your unsaved text." };
    // The waiting page starts no space that has been stopped in the meantime.
    offer(notice, "Reload", () => leave(notice, `/_knot/wait?to=${encodeURIComponent(here())}`, keep));
  } else if (status?.is_ready) {
    hasTried = false;
    hide();
  }
}

/** Returns false if no other server is ready, or if this one works again. */
async function offerMove() {
  const arrival = await Promise.any((latest?.servers ?? []).map(findArrival)).catch(() => null);
  // The user's own network may have just returned.
  if (!arrival || (await ask())?.is_ready || silentSince === null) return false;
  const notice = { title: `${latest.server} does not answer`, detail: "The editor continues through another server, where you may have to sign in." };
  const url = new URL(arrival + location.search);
  const prepare = async () => {
    const { fragment, isComplete } = await pack(latest.key);
    url.hash = fragment;
    return isComplete;
  };
  offer(notice, "Continue there", () => leave(notice, url, prepare));
  return true;
}

/** Returns the page at which this editor is received through another server. Fails unless that page can be loaded. */
async function findArrival(server) {
  const { ok, url } = await request(`${server}/failover?editor=${location.hostname.split(".")[0]}`);
  if (!ok || new URL(url).origin === location.origin) throw new Error(`${server} cannot receive the editor`);
  return url;
}

/** Runs an action at once, and offers it as a button if the user has stayed. */
function offer(notice, label, run) {
  if (hasTried) return show({ ...notice, action: { label, run } });
  hasTried = true;
  run();
}

/** Opens an address after `prepare`, which returns whether all unsaved work goes along. Closing the dialog cancels. */
async function leave(notice, address, prepare) {
  let isCancelled = false;
  isLeaving = true;
  const onClose = () => {
    [isCancelled, isLeaving, isSafe] = [true, false, false];
    stop();
    forget();
  };
  // The dialog also keeps further keys from the text that is being packed.
  show({ ...notice, onClose });
  const isComplete = await prepare();
  if (isCancelled) return forget();
  isSafe = isComplete;
  location.replace(address);
}

/** Returns the status of the space, or null if no server answers. */
async function ask() {
  try {
    const response = await request("/_knot/status");
    if (response.ok) return await response.json();
    if (response.status >= 500) return null;
    // Only knot's own refusal counts, and not that of a proxy in front of it.
    const isProblem = response.headers.get("content-type") === "application/problem+json";
    return { is_ready: true, isRefused: isProblem && [401, 403, 404].includes(response.status) };
  } catch {
    return null;
  }
}

const here = () => location.pathname + location.search;
const request = (address) => fetch(address, { cache: "no-store", signal: AbortSignal.timeout(REQUEST_LIMIT) });
const delay = (time) => new Promise((resolve) => setTimeout(resolve, time));
