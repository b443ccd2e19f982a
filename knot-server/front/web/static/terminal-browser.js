// Lets a program in the space offer a page, with `knot-browser`. Any output can do that, so only a click opens the page.

import { describeLink, openLink } from "./terminal-links.js";
import { announce, cloneTemplate } from "./toasts.js";

// The number of the control sequence (OSC) with the address.
const SEQUENCE = 7770;
// Maximum length of an address.
const MAX_LENGTH = 9_000;
// How long a new offer ignores clicks, in milliseconds. The user may have aimed at the one that it replaces.
const GUARD = 700;
// How long a delivery may take, in milliseconds.
const DELIVERY_LIMIT = 60_000;
// Maximum number of characters to keep of its output.
const MAX_OUTPUT = 500;
// How a sign-in page names the program that waits for its answer.
const NAMES_OWN_HOST = /localhost|127\.0\.0\.1|\[::1\]|%3A%3A1%5D/;

/** @type {HTMLElement | null} */
let shown = null;

/**
 * @param {{parser: {registerOscHandler: (number: number, handle: (data: string) => boolean) => unknown}}} terminal
 * @param {() => boolean} muted whether the output is old, or meant for another viewer
 */
export function acceptOffers({ parser }, muted) {
  parser.registerOscHandler(SEQUENCE, (address) => {
    const page = muted() ? null : parse(address);
    if (page) offer(page);
    return true;
  });
}

/** @param {string} address */
function parse(address) {
  try {
    const page = new URL(address);
    return address.length <= MAX_LENGTH && ["http:", "https:"].includes(page.protocol) && !page.username && !page.password ? page : null;
  } catch {
    return null;
  }
}

/**
 * Shows a toast in place of the last one. It never takes the focus, so no key that the user types can confirm it.
 * @param {URL} page
 */
function offer(page) {
  const toast = cloneTemplate("#offer");
  const [open, dismiss] = toast.querySelectorAll("button");
  toast.querySelector("span").textContent = `A program asks you to open ${describeLink(page)}.`;
  open.disabled = true;
  setTimeout(() => (open.disabled = false), GUARD);
  open.addEventListener("click", (/** @type {MouseEvent} */ event) => {
    toast.remove();
    openLink(event, page.href);
    if (NAMES_OWN_HOST.test(page.search)) finishSignIn();
  });
  dismiss.addEventListener("click", () => toast.remove());
  shown?.remove();
  shown = toast;
  document.querySelector("#said")?.append(toast);
}

// Asks for the final address of a sign-in, and passes it to the program that waits for it.
export function finishSignIn() {
  const dialog = /** @type {HTMLDialogElement} */ (document.querySelector("#finish"));
  /** @param {string} selector */
  const part = (selector) => /** @type {HTMLInputElement} */ (dialog.querySelector(selector));
  part("input").value = "";
  part(".error").hidden = true;
  part("[type=button]").onclick = () => dialog.close();
  dialog.onsubmit = async (event) => {
    event.preventDefault();
    part(".primary").disabled = true;
    const why = await deliver(part("input").value);
    part(".primary").disabled = false;
    part(".error span").textContent = why;
    part(".error").hidden = why === null;
    if (why !== null) return;
    dialog.close();
    announce("The program has received the address.");
  };
  dialog.showModal();
}

/**
 * Runs `knot-browser --deliver` in the space. Returns why it has failed, or null.
 * @param {string} address
 * @returns {Promise<string | null>}
 */
function deliver(address) {
  const space = document.querySelector("#terminal")?.getAttribute("data-space");
  const url = new URL(`/api/v1/spaces/${space}/exec`, location.href);
  url.protocol = url.protocol.replace("http", "ws");
  const socket = new WebSocket(url);
  socket.binaryType = "arraybuffer";
  const command = ["knot-browser", "--deliver", address];
  socket.onopen = () => socket.send(JSON.stringify({ command, environment: {}, directory: null, terminal: null }));
  let output = "";
  return new Promise((resolve) => {
    /** @param {string | null} why */
    const end = (why) => {
      resolve(why);
      clearTimeout(timer);
      socket.close();
    };
    const lost = () => end("Cannot reach the space. Try again.");
    const timer = setTimeout(lost, DELIVERY_LIMIT);
    socket.onclose = lost;
    socket.onmessage = ({ data }) => {
      if (typeof data !== "string") {
        output = (output + new TextDecoder().decode(new Uint8Array(data, 1))).slice(0, MAX_OUTPUT);
        return;
      }
      const { exit, failed } = JSON.parse(data);
      if (exit || failed) end(exit?.code === 0 ? null : (failed ?? (output.trim() || "The delivery was interrupted. Try again.")));
    };
  });
}
