// Live updates: the page's one event stream, which is open while the page is visible. Each event refreshes the page. For
// what has no events, an element with data-poll asks for a refresh after that many milliseconds.

import { send, signInAgain } from "./api.js";
import { moveOn, prepareMove } from "./failover.js";
import { refresh } from "./renew.js";
import { showTime } from "./times.js";

const EVENTS = ["space", "space-deleted", "template", "template-deleted", "server"];
const MAX_RETRY_DELAY = 30_000;
// Shorter interruptions are not shown to the user.
const NOTICE_DELAY = 2_000;
// How long changes may wait that the page probably does not show.
const IDLE_DELAY = 1_000;
// After a refresh, the next one waits this many times as long. So a busy cluster does not keep the page busy.
const REST_FACTOR = 2;

const notice = document.querySelector("#live");
const signedOut = document.querySelector("#signed-out");
let source = null;
let failures = 0;
let retry;
let lost = null;
let planned = null;
let restUntil = 0;

// Refreshes the page after a delay, unless that is already planned for an earlier time.
function plan(delay) {
  const time = Math.max(performance.now() + delay, restUntil);
  if (planned?.time <= time) return;
  clearTimeout(planned?.timer);
  planned = { time, timer: setTimeout(update, time - performance.now()) };
}

async function update() {
  planned = null;
  if (source?.readyState !== EventSource.OPEN) return;
  const started = performance.now();
  await refresh().catch(reconnect);
  restUntil = performance.now() + Math.min(IDLE_DELAY, REST_FACTOR * (performance.now() - started));
}

function receive({ type, data }) {
  const item = JSON.parse(data);
  const isOwn = item.owner_id === document.body.dataset.user;
  const isShown = !type.startsWith("space") || isOwn || document.querySelector(`[data-space="${item.id}"], [data-has-room]`);
  plan(isShown ? 0 : IDLE_DELAY);
}

function open() {
  close();
  source = new EventSource("/api/v1/events");
  source.onopen = () => {
    failures = 0;
    signedOut.hidden = true;
    hideNotice();
    prepareMove();
    plan(0);
  };
  source.onerror = reconnect;
  for (const event of EVENTS) source.addEventListener(event, receive);
}

function close() {
  clearTimeout(retry);
  source?.close();
}

// EventSource is not left to reconnect by itself: it gives up after any status but 200, and a load balancer sends
// others while a server restarts.
function reconnect() {
  close();
  showNotice();
  const delay = Math.min(MAX_RETRY_DELAY, 500 * 2 ** failures) * (0.5 + Math.random() / 2);
  failures += 1;
  retry = setTimeout(async () => {
    // An EventSource does not report why it was rejected. A plain request does.
    const { status } = await send("GET", "/api/v1/me").catch((error) => error);
    // A dialog would take the keys from a user who is typing.
    signedOut.hidden = status !== 401;
    if (status === 401) hideNotice();
    else if (!document.hidden) open();
  }, delay);
}

// Shows since when the page may be out of date, and tries other servers.
function showNotice() {
  if (lost) return;
  showTime(notice.querySelector("time"), new Date().toISOString());
  lost = setInterval(() => {
    notice.hidden = false;
    moveOn();
  }, NOTICE_DELAY);
}

function hideNotice() {
  clearInterval(lost);
  lost = null;
  notice.hidden = true;
}

// Closes the stream while the page is hidden. With HTTP/1.1, all windows of a browser share six connections to a
// server, and a page that is kept for the Back button would hold on to one.
function pause() {
  close();
  hideNotice();
}

document.addEventListener("renewed", () => {
  for (const element of document.querySelectorAll("[data-poll]")) plan(Number(element.dataset.poll));
});
signedOut.querySelector("button").addEventListener("click", signInAgain);
addEventListener("signed-in", open);
addEventListener("online", () => source?.readyState !== EventSource.OPEN && open());
addEventListener("pagehide", pause);
addEventListener("pageshow", (event) => event.persisted && open());
document.addEventListener("visibilitychange", () => (document.hidden ? pause() : open()));
if (!document.hidden) open();
