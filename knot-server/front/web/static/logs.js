// A log of a space: follows its end until the user scrolls up, and hides lines that do not match the search.

import "./space.js";
import { AVAILABLE } from "./api.js";
import { showTime } from "./times.js";

const MAX_LINES = 5_000;
const MAX_LINE_LENGTH = 10_000;
// The user is at the end within this many pixels.
const END_MARGIN = 40;
const RETRY_DELAY = 3_000;
// Colours and other commands for terminals.
const ESCAPES = /\x1b\[[0-9;?]*[A-Za-z]/g;
// The text that a progress bar has overwritten: all before the last carriage return within a line.
const OVERWRITTEN = /^[^]*\r(?=[^\r\n])/;
// The time and the level with which servers and agents begin a line.
const LOGGED = /^(\d{4}-\d\d-\d\dT[\d:.]+Z) +(TRACE|DEBUG|INFO|WARN|ERROR) /;
const TONES = { ERROR: "e", WARN: "w" };

const search = document.querySelector("#find");
const following = document.querySelector("#follow");
const jump = document.querySelector("#new-lines");
let log = null;
let request = null;
let unseen = 0;
// The last line as it was received, if its end has not arrived.
let unfinished = "";

// Connects to the log on the page. A hidden page does not, because a browser has just six connections to a server.
async function connect() {
  request?.abort();
  log = document.querySelector("[data-log]");
  if (!log || document.hidden) return;
  const { signal } = (request = new AbortController());
  log.onscroll = () => setFollowing(log.scrollHeight - log.scrollTop - log.clientHeight < END_MARGIN);
  try {
    const response = await fetch(log.dataset.log, { headers: AVAILABLE, signal });
    if (!response.ok) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let isFirst = true, piece; !(piece = await reader.read()).done; isFirst = false) {
      // The response begins with what the page already shows.
      append(piece.value, isFirst);
    }
  } catch {
    setTimeout(() => signal.aborted || connect(), RETRY_DELAY);
  }
}

function append(text, isFirst) {
  if (isFirst) log.replaceChildren();
  const continues = !isFirst && unfinished !== "";
  if (continues) log.lastElementChild.remove();
  const received = ((continues ? unfinished : "") + text).replace(ESCAPES, "").split(/(?<=\n)/);
  const lines = received.map((line) => line.replace(OVERWRITTEN, ""));
  unfinished = lines.at(-1).endsWith("\n") || lines.at(-1).length >= MAX_LINE_LENGTH ? "" : lines.at(-1);
  log.append(...lines.slice(-MAX_LINES).filter(Boolean).map(elementOf));
  for (let excess = log.childElementCount - MAX_LINES; excess > 0; excess--) log.firstElementChild.remove();
  unseen += lines.length - (continues ? 1 : 0);
  setFollowing(following.checked);
  if (following.checked) scrollToEnd();
}

function elementOf(line) {
  const [start = "", time, level] = LOGGED.exec(line) ?? [];
  const element = Object.assign(document.createElement("span"), { className: TONES[level] ?? "" });
  if (time) {
    const clock = Object.assign(document.createElement("time"), { className: "c" });
    clock.dataset.seconds = "";
    showTime(clock, time);
    element.append(clock, " ");
  }
  element.append(line.slice(start.length).replaceAll("\r", ""));
  element.hidden = !matches(element.textContent);
  return element;
}

function matches(line) {
  return line.toLowerCase().includes(search.value.toLowerCase());
}

function setFollowing(follows) {
  following.checked = follows;
  if (follows) unseen = 0;
  jump.hidden = unseen === 0;
  jump.querySelector("span").textContent = unseen === 1 ? "1 new line" : `${unseen} new lines`;
}

function scrollToEnd() {
  setFollowing(true);
  log?.scrollTo(0, log.scrollHeight);
}

search.addEventListener("input", () => {
  for (const line of log?.children ?? []) line.hidden = !matches(line.textContent);
});
following.addEventListener("change", () => following.checked && scrollToEnd());
jump.addEventListener("click", scrollToEnd);
document.addEventListener("renewed", () => log === document.querySelector("[data-log]") || connect());
document.addEventListener("visibilitychange", connect);
connect();
