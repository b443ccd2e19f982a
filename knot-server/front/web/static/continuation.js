// The offer to continue a space on another server. Only a click accepts it, never an address.

import { call, send } from "./api.js";
import { whileBusy } from "./busy.js";
import { showTimes } from "./times.js";
import { clearProblem, showProblem } from "./toasts.js";

// How often a page without an event stream looks for an offer, in milliseconds.
const POLL_INTERVAL = 3_000;

const banner = () => document.getElementById("continuation");

/**
 * Lets the banner's button recover and start the space.
 * @param {string} space its id
 * @param {() => unknown} done called once the server has accepted both
 */
export function acceptOnClick(space, done) {
  const accept = async () => {
    const offer = banner()?.dataset;
    if (!offer) return;
    clearProblem();
    const path = `/api/v1/spaces/${space}`;
    const { desired } = await call("POST", `${path}/recover`, { term: Number(offer.term), snapshot: offer.snapshot });
    if (desired === "stopped") await call("POST", `${path}/start`);
    await done();
  };
  document.addEventListener("click", ({ target }) => {
    const button = target instanceof Element && target.closest("#continue");
    if (button) whileBusy(button, accept).catch((error) => showProblem(`Cannot continue: ${error.message}`));
  });
}

/**
 * Shows the banner of the space's page for as long as there is an offer.
 * @param {string} space its id
 * @param {Element} place the banner's parent
 */
export async function watchOffer(space, place) {
  // The page itself reports a server that does not respond.
  if (!document.hidden) await fetchBanner(space).then((next) => show(next, place), () => {});
  setTimeout(watchOffer, POLL_INTERVAL, space, place);
}

/** @param {string} space */
async function fetchBanner(space) {
  const { continuation } = await send("GET", `/api/v1/spaces/${space}?files=true`);
  if (!continuation) return null;
  const response = await fetch(`/spaces/${space}`, { headers: { accept: "text/html" } });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  showTimes(page);
  return page.getElementById("continuation");
}

/**
 * @param {HTMLElement | null} next
 * @param {Element} place
 */
function show(next, place) {
  const old = banner();
  if (old && next && identity(old) === identity(next)) {
    // Only the age has changed. The button keeps the focus, and a click that has begun.
    old.querySelector("p")?.replaceWith(next.querySelector("p") ?? "");
    return;
  }
  old?.remove();
  if (next) place.append(next);
}

/** @param {HTMLElement} offer */
function identity(offer) {
  return [offer.dataset.term, offer.dataset.snapshot, offer.querySelector("button")?.textContent].join();
}
