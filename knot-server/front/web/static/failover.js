// Moves a page to another server when its own one has failed. The session and the storage keys that begin with `knot.`
// go along. Just before, `window` gets the event `knot:leaving`; listeners can add entries for the next page's
// sessionStorage to its `detail`.

import { delay, writes } from "./api.js";
import { announce, showProblem } from "./toasts.js";

// All times are in milliseconds. A server that freezes or loses power closes no connection, so a visible page checks on it.
const CHECK_INTERVAL = 1_000;
// If the server has not answered by then, the page asks the others.
const ASK_OTHERS_AFTER = 750;
// How long the server still gets once another one has answered. A slow network adds to it.
const LAST_CHANCE = 1_500;
const TICKET_INTERVAL = 10_000;
const REQUEST_TIMEOUT = 4_000;
// Typing has ended after this time without a key.
const TYPING_PAUSE = 1_000;
// If the page is still here after this time, the user has cancelled the move.
const LEAVE_TIMEOUT = 30_000;
// Maximum size of the entries from each of the two storages, in bytes.
const MAX_CARRIED = 2_000_000;
// What the next page says about the user's last change.
const PROBLEM_KEY = "knot.arrival-problem";
const REFUSED = "Your last change was not saved, because that server cannot write. You are connected to another one now: try again.";
const IN_DOUBT = "The server failed before it confirmed your last change. You are connected to another one now: check the result.";
const CUT_OFF = "You were typing while this page moved to another server. Your last keys may be missing: check your input.";
// Tells the next page that the user was typing.
const TYPING_KEY = "knot.arrival-typing";

// The other servers and the ticket for them, or null. The ticket is never stored, and never part of an address.
let plan = null;
let attempt = null;
let refusals = 0;
let lastKey = -Infinity;

// Leaves for another server if this one is down and the other one is ready. Resolves to false if the page stays.
export async function moveOn() {
  const answer = responds("/readyz");
  return (await within(ASK_OTHERS_AFTER, answer)) ? false : attemptOnce(() => leaveUnless(answer));
}

async function checkOnServer() {
  if (document.hidden || !plan || attempt) return;
  const answer = responds("/livez");
  const isLive = await within(ASK_OTHERS_AFTER, answer);
  // A server that refuses one connection may just be restarting.
  refusals = isLive === false ? refusals + 1 : 0;
  if (isLive === null || refusals > 1) attemptOnce(() => leaveUnless(answer));
}

function attemptOnce(move) {
  attempt ??= (plan ? move() : Promise.resolve(false)).finally(() => (attempt = null));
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

// Leaves unless `answer`, or a later probe, shows that this server works. A late answer alone proves nothing: the user's
// own network may be down.
async function leaveUnless(answer) {
  const began = performance.now();
  const { targets, ticket } = plan;
  const target = await firstReady(targets, "");
  if (!target) return false;
  const lastChance = LAST_CHANCE + 2 * (performance.now() - began);
  // The network may have just returned, and lost the first probe.
  const isBack = await within(lastChance, Promise.any([answer, responds("/readyz")].map(orReject)).catch(() => false));
  return isBack ? false : leave(target, ticket, writes.unconfirmed > 0 && IN_DOUBT);
}

// Leaves a server that has refused a change, for one that can store it.
async function leaveForWrites() {
  const { targets, ticket } = plan;
  const target = await firstReady(targets, "?writes");
  return target ? leave(target, ticket, REFUSED) : false;
}

function firstReady(targets, query) {
  const probes = targets.map((origin) => orReject(responds(`${origin}/failover${query}`)).then(() => origin));
  return Promise.any(probes).catch(() => null);
}

// Resolves only if the page is still here later.
async function leave(target, ticket, problem) {
  const detail = problem ? { [PROBLEM_KEY]: problem } : {};
  if (performance.now() - lastKey < TYPING_PAUSE) detail[TYPING_KEY] = CUT_OFF;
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
  await delay(LEAVE_TIMEOUT);
  return false;
}

// Keys that are pressed while a page loads reach neither page. The rest of that input must not arrive either, or a command
// would run with a gap in it.
async function ignoreKeysUntilPause() {
  const ignoring = new AbortController();
  const ignore = (event) => {
    lastKey = performance.now();
    event.preventDefault();
    event.stopImmediatePropagation();
  };
  for (const type of ["keydown", "beforeinput"]) addEventListener(type, ignore, { capture: true, signal: ignoring.signal });
  document.documentElement.dataset.keys = "ignored";
  lastKey = performance.now();
  while (performance.now() < lastKey + TYPING_PAUSE) await delay(lastKey + TYPING_PAUSE - performance.now());
  ignoring.abort();
  delete document.documentElement.dataset.keys;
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
// Resolves to null if the answer is late.
const within = (time, answer) => Promise.race([answer, delay(time).then(() => null)]);
const orReject = async (answer) => (await answer) || Promise.reject();
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);

addEventListener("keydown", () => (lastKey = performance.now()), { capture: true });
addEventListener("pointerdown", () => (lastKey = -Infinity), { capture: true });
setInterval(async () => {
  if (document.hidden || document.documentElement.dataset.failover === "off") return;
  if (!(await prepareMove())) moveOn();
}, TICKET_INTERVAL);
setInterval(checkOnServer, CHECK_INTERVAL);
addEventListener("knot:not-writable", async () => {
  await attempt;
  attemptOnce(leaveForWrites);
});
if (sessionStorage.getItem(TYPING_KEY)) ignoreKeysUntilPause();
const problem = [PROBLEM_KEY, TYPING_KEY].map((key) => sessionStorage.getItem(key)).filter(Boolean).join(" ");
if (problem) showProblem(problem);
else announce(sessionStorage.getItem("arrival.notice"));
for (const key of [PROBLEM_KEY, TYPING_KEY, "arrival.notice"]) sessionStorage.removeItem(key);
