// The page with a shell in a service. The shell is a command on a terminal, so it ends with its connection.
//
// The root element has the attribute data-state, as on the terminal page.

import { call } from "./api.js";
import { muteQueries } from "./queries.js";
import { applyControlKey, listenToKeyRow, listenToShortcuts } from "./terminal-keys.js";
import { Screen, fontLoaded } from "./terminal-screen.js";

// Maximum size of one input message, in bytes.
const MAX_INPUT_CHUNK = 32 * 1024;
// A browser cannot slow a WebSocket down. So output is skipped while this many bytes wait to be drawn.
const MAX_UNDRAWN = 4 * 1024 * 1024;
const ENVIRONMENT = { TERM: "xterm-256color", COLORTERM: "truecolor" };
const TONES = { connecting: "starting", connected: "ok", ended: "stopped" };

/** @param {string} selector */
const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

const { space = "", service = "" } = find("#terminal").dataset;
const path = `/api/v1/spaces/${encodeURIComponent(space)}`;
const encoder = new TextEncoder();
let status = "";
const screen = new Screen((/** @type {string | null} */ hint) => {
  find("#status").textContent = hint ?? status;
  find("#status").toggleAttribute("data-hint", hint !== null);
});
const { terminal } = screen;
/** @type {WebSocket | null} */
let socket = null;
let undrawn = 0;
let isSkipping = false;

/**
 * @param {keyof typeof TONES} state
 * @param {string} text
 */
function show(state, text = state) {
  status = text;
  document.documentElement.dataset.state = state;
  find("#status").textContent = text;
  find(".termbar .status").dataset.status = TONES[state];
  find("#again").hidden = state !== "ended";
}

function connect() {
  const address = new URL(`${path}/services/${encodeURIComponent(service)}/exec`, location.href);
  address.protocol = address.protocol.replace("http", "ws");
  const own = new WebSocket(address);
  own.binaryType = "arraybuffer";
  socket = own;
  /** @type {string | null} */
  let end = null;
  own.onopen = () => {
    end = "the connection was lost, and a terminal in a service cannot resume";
    own.send(JSON.stringify({ command: [], environment: ENVIRONMENT, directory: null, terminal: size() }));
    show("connected");
  };
  own.onmessage = ({ data }) => {
    if (typeof data === "string") end = describeEnd(JSON.parse(data));
    else draw(new Uint8Array(data, 1));
  };
  own.onclose = async () => {
    const text = end ?? (await explainRefusal());
    socket = null;
    // A message may quote a name, which must not control the screen.
    screen.printNotice(`${text.replace(/\p{Cc}/gu, " ")}. Press Enter to open a new terminal.`);
    show("ended", text);
  };
  show("connecting");
  terminal.focus();
}

/** @param {{ failed?: string, exit?: { code?: number, signal?: number } }} last the server's last message */
function describeEnd({ failed, exit }) {
  if (!exit) return failed ?? "ended";
  return exit.signal === undefined ? `ended with status ${exit.code}` : `ended by signal ${exit.signal}`;
}

/**
 * A WebSocket gives no reason when the server rejects it, but a plain request does.
 * @returns {Promise<string>}
 */
function explainRefusal() {
  return call("GET", path).then(
    ({ observed }) => (observed === "running" ? "cannot connect" : `the space is ${observed}: it must be running`),
    (error) => error.message,
  );
}

/** @param {Uint8Array} bytes */
function draw(bytes) {
  const wasSkipping = isSkipping;
  isSkipping = undrawn > MAX_UNDRAWN;
  if (isSkipping) {
    if (!wasSkipping) terminal.write("\r\n── some output was skipped ──\r\n");
    return;
  }
  undrawn += bytes.length;
  screen.write(bytes, () => (undrawn -= bytes.length));
}

/** @param {Uint8Array<ArrayBuffer>} bytes */
function type(bytes) {
  if (socket?.readyState !== WebSocket.OPEN) return;
  for (let at = 0; at < bytes.length; at += MAX_INPUT_CHUNK) socket.send(bytes.subarray(at, at + MAX_INPUT_CHUNK));
}

function size() {
  return { columns: terminal.cols, rows: terminal.rows };
}

function fit() {
  const fitting = screen.measure();
  if (fitting) screen.resize(fitting);
}

await fontLoaded;
screen.element.classList.add("active");
find("#terminal").append(screen.element);
fit();
new ResizeObserver(() => requestAnimationFrame(fit)).observe(screen.element);
muteQueries(terminal, () => false);
terminal.onData((/** @type {string} */ text) => {
  if (socket) type(encoder.encode(applyControlKey(text)));
  else if (text === "\r") connect();
});
terminal.onBinary((/** @type {string} */ text) => type(Uint8Array.from(text, (one) => one.charCodeAt(0))));
terminal.onResize(() => {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify({ resize: size() }));
});
listenToKeyRow(() => terminal);
listenToShortcuts({ leave: () => find(".termbar a").focus(), selectTab: () => terminal.focus() });
find("#again").addEventListener("click", connect);
connect();
