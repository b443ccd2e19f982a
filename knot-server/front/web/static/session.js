// The connection of one viewer to one terminal of a space. It draws nothing.
//
// The connection may break at any time, and a new one may go through any server. The viewer then reports how far it has
// come, so that all output arrives once and in order. Input is kept until the server acknowledges it.

import { randomId } from "./random.js";

// Maximum size of one input message, in bytes. Servers reject larger ones.
const MAX_INPUT_CHUNK = 32 * 1024;
// How many bytes of input to send before they are acknowledged. A server accepts at most 256 KiB.
const MAX_UNACKED_INPUT = 128 * 1024;
// How many bytes of output to draw before acknowledging them. A server sends at most 1 MiB ahead.
const ACK_EVERY = 64 * 1024;
// Browsers hardly let hidden windows draw. Such a window acknowledges output at once, so that it does not slow the
// program down. Once this many bytes wait to be drawn, it skips further output. It requests the current screen when the
// output has paused, or when the window becomes visible.
const MAX_UNDRAWN = 4 * 1024 * 1024;
// Delays between attempts to connect, and the time limit for one attempt, in milliseconds.
const MIN_RETRY_DELAY = 250;
const MAX_RETRY_DELAY = 8_000;
const CONNECT_TIMEOUT = 10_000;
// If input is not acknowledged within this time, connect again: after a change of networks, a connection may look open
// only at this end.
const ACK_TIMEOUT = 5_000;
// If the clock jumps by more than this, the machine was asleep.
const SLEEP_THRESHOLD = 15_000;
const CHECK_INTERVAL = 2_000;

const encoder = new TextEncoder();

export class Session {
  #space;
  #terminal;
  #create;
  #viewer = randomId();
  #size;
  #sentSize;
  #handlers;
  #socket = null;
  #attached = false;
  #closed = false;
  // Offset of the next output byte; null until a snapshot is complete.
  #offset = null;
  #snapshot = null;
  // Offset at which this connection began; older output is a replay.
  #liveFrom = 0;
  // Number of input bytes that were acknowledged, the input after them, and how much of that this connection has sent.
  #ackedInput = 0;
  #pendingInput = [];
  #sentInput = 0;
  #unackedSince = null;
  #ackTimeout = ACK_TIMEOUT;
  // Output of this connection in bytes: received, drawn and acknowledged.
  #received = 0;
  #drawn = 0;
  #ackedOutput = 0;
  // Number of bytes that wait to be drawn, from all connections; whether output is being skipped, and whether any was
  // skipped since the last check.
  #undrawn = 0;
  #skipping = false;
  #skippedLately = false;
  #failures = 0;
  #lossReason = null;
  #retry;
  #connectStarted = 0;
  #lastCheck = Date.now();
  #checks;

  // `create` describes the new terminal; null attaches to an existing one. `handlers` has these functions:
  //
  //   attached(place)                attached to the terminal
  //   snapshot()                     a snapshot follows, which replaces the screen
  //   output(bytes, replayed, done)  draw these bytes, then call done()
  //   size(size)                     the terminal has another size
  //   active(isActive)               whether this is the active viewer
  //   lost(opened, reason)           the connection broke; reason is what the server gave, or null
  //   closed(closed)                 the session has ended; always the last call
  //   isVisible()                    returns whether the user can see the terminal
  constructor(space, terminal, create, size, handlers) {
    this.#space = space;
    this.#terminal = terminal;
    this.#create = create;
    this.#size = size;
    this.#handlers = handlers;
    this.#checks = setInterval(() => this.#check(), CHECK_INTERVAL);
    this.#connect();
  }

  // Sends text as input.
  input(text) {
    this.#queueInput(encoder.encode(text));
  }

  // Sends mouse reports in the old encoding, which has one byte per character and is not UTF-8.
  binaryInput(text) {
    this.#queueInput(Uint8Array.from(text, (character) => character.charCodeAt(0) & 0xff));
  }

  // Reports the window's new size.
  resize(size) {
    this.#size = size;
    if (this.#attached) this.#sendMessage({ resize: size });
  }

  // Connects again at once, because the current connection may be dead.
  reconnect() {
    if (!this.#closed) this.#connect();
  }

  // Call this when the window becomes visible. If output was skipped, requests the current screen.
  catchUp() {
    if (this.#skipping) this.reconnect();
  }

  // Returns the input that no server has acknowledged, for adopt(); null if there is none.
  unsent() {
    const bytes = this.#pendingInput.flatMap((chunk) => [...chunk]);
    return bytes.length ? { viewer: this.#viewer, acked: this.#ackedInput, bytes } : null;
  }

  // Continues as the viewer of another page, so that its input arrives exactly once. Call it right after the constructor.
  adopt({ viewer, acked, bytes }) {
    this.#viewer = viewer;
    this.#ackedInput = acked;
    this.#queueInput(Uint8Array.from(bytes));
  }

  // Detaches from the terminal, which continues to run.
  close() {
    this.#closed = true;
    clearTimeout(this.#retry);
    clearInterval(this.#checks);
    this.#disconnect();
  }

  #connect() {
    clearTimeout(this.#retry);
    this.#disconnect();
    const path = `/api/v1/spaces/${encodeURIComponent(this.#space)}/terminals/${this.#terminal}`;
    const address = new URL(path, location.href);
    address.protocol = address.protocol.replace("http", "ws");
    const socket = new WebSocket(address);
    socket.binaryType = "arraybuffer";
    this.#socket = socket;
    this.#connectStarted = Date.now();
    this.#received = this.#drawn = this.#ackedOutput = 0;
    this.#skipping = this.#skippedLately = false;
    let opened = false;
    socket.onopen = () => {
      opened = true;
      const view = {
        create: this.#create, viewer: this.#viewer, size: this.#size, resume_at: this.#offset, acked: this.#ackedInput,
      };
      this.#sentSize = this.#size;
      socket.send(JSON.stringify(view));
    };
    socket.onmessage = ({ data }) => {
      if (data instanceof ArrayBuffer) this.#output(new Uint8Array(data));
      else this.#receive(JSON.parse(data));
    };
    socket.onclose = () => this.#lost(opened);
  }

  // Closes the connection, whatever state it is in.
  #disconnect() {
    const socket = this.#socket;
    this.#socket = null;
    this.#attached = false;
    if (!socket) return;
    socket.onopen = socket.onmessage = socket.onclose = null;
    socket.close();
  }

  #lost(opened) {
    this.#disconnect();
    if (this.#closed) return;
    this.#handlers.lost(opened, this.#lossReason);
    this.#lossReason = null;
    const delay = Math.min(MAX_RETRY_DELAY, MIN_RETRY_DELAY * 2 ** this.#failures) * (0.5 + Math.random() / 2);
    this.#failures += 1;
    clearTimeout(this.#retry);
    this.#retry = setTimeout(() => this.#connect(), delay);
  }

  #receive(message) {
    if (message.attached) this.#onAttached(message.attached);
    else if (message.snapshot) {
      this.#offset = null;
      this.#snapshot = { remaining: message.snapshot.length, at: message.snapshot.at };
      if (!this.#skipping) this.#handlers.snapshot();
    } else if (message.ack !== undefined) this.#onAck(message.ack);
    else if (message.size) this.#handlers.size(message.size);
    else if (message.active !== undefined) this.#handlers.active(message.active);
    else if (message.closed) this.#onClosed(message.closed);
  }

  #onAttached(place) {
    this.#attached = true;
    this.#create = null;
    this.#failures = 0;
    this.#offset = place.resume_at;
    this.#liveFrom = place.live_from;
    this.#snapshot = null;
    this.#sentInput = Infinity;
    this.#onAck(place.acked);
    this.#handlers.attached(place);
    if (this.#size !== this.#sentSize) this.resize(this.#size);
    // Input that was not acknowledged is sent again.
    this.#sentInput = 0;
    this.#flush();
    if (this.#pendingInput.length) this.#unackedSince = Date.now();
  }

  #output(bytes) {
    this.#received += bytes.length;
    if (this.#skipOutput()) return;
    let replayed = true;
    if (this.#snapshot) {
      this.#snapshot.remaining -= bytes.length;
      if (this.#snapshot.remaining <= 0) {
        this.#offset = this.#snapshot.at;
        this.#snapshot = null;
      }
    } else {
      // Bytes from before this connection are a replay. If a message contains both, it is split.
      const old = Math.max(0, Math.min(bytes.length, this.#liveFrom - this.#offset));
      if (old > 0 && old < bytes.length) {
        this.#received -= bytes.length;
        this.#output(bytes.subarray(0, old));
        this.#output(bytes.subarray(old));
        return;
      }
      replayed = old > 0;
      this.#offset += bytes.length;
    }
    const socket = this.#socket;
    this.#undrawn += bytes.length;
    this.#handlers.output(bytes, replayed, () => {
      this.#undrawn -= bytes.length;
      if (socket !== this.#socket) return;
      this.#drawn += bytes.length;
      if (this.#drawn - this.#ackedOutput >= ACK_EVERY || this.#drawn === this.#received) this.#ackOutput(this.#drawn);
    });
    if (!this.#handlers.isVisible()) this.#ackOutput(this.#received);
  }

  #ackOutput(count) {
    if (count <= this.#ackedOutput) return;
    this.#ackedOutput = count;
    this.#sendMessage({ ack: count });
  }

  // Returns whether to skip output: once too much of it waits to be drawn in a hidden window.
  // The window does not answer a program's queries in the output that it skips.
  #skipOutput() {
    if (!this.#skipping && (this.#undrawn < MAX_UNDRAWN || this.#handlers.isVisible())) return false;
    this.#skipping = this.#skippedLately = true;
    this.#offset = null;
    this.#snapshot = null;
    this.#ackOutput(this.#received);
    return true;
  }

  // The server has accepted this number of input bytes in total, over all connections.
  #onAck(acked) {
    let added = acked - this.#ackedInput;
    if (added > 0) this.#ackTimeout = ACK_TIMEOUT;
    this.#sentInput = Math.max(0, this.#sentInput - added);
    while (added > 0 && this.#pendingInput.length) {
      const first = this.#pendingInput[0];
      if (first.length > added) this.#pendingInput[0] = first.subarray(added);
      else this.#pendingInput.shift();
      added -= Math.min(added, first.length);
    }
    this.#ackedInput = Math.max(this.#ackedInput, acked);
    this.#unackedSince = this.#pendingInput.length ? Date.now() : null;
    this.#flush();
  }

  #onClosed(closed) {
    // This is the only connection. If it is replaced, an abandoned one has reached the terminal late.
    if (["server_draining", "unreachable", "replaced"].includes(closed.reason)) {
      // A server says in time that it is stopping, so another one can take over at once.
      if (closed.reason === "server_draining") this.#failures = 0;
      this.#lossReason = closed.reason;
      return;
    }
    if (this.#skipping) {
      // The last output was skipped: connect again to show it.
      this.#lost(true);
      return;
    }
    this.close();
    this.#handlers.closed(closed);
  }

  #queueInput(bytes) {
    if (this.#closed) return;
    for (let start = 0; start < bytes.length; start += MAX_INPUT_CHUNK) {
      this.#pendingInput.push(bytes.slice(start, start + MAX_INPUT_CHUNK));
    }
    this.#unackedSince ??= Date.now();
    this.#flush();
  }

  // Sends the input that this connection has not sent yet, up to MAX_UNACKED_INPUT.
  #flush() {
    if (!this.#attached) return;
    let start = 0;
    for (const bytes of this.#pendingInput) {
      const end = start + bytes.length;
      if (end > this.#sentInput && this.#sentInput < MAX_UNACKED_INPUT) {
        this.#send(bytes.subarray(this.#sentInput - start));
        this.#sentInput = end;
      }
      start = end;
    }
  }

  #send(bytes) {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(bytes);
  }

  #sendMessage(message) {
    this.#send(JSON.stringify(message));
  }

  // Detects dead connections. A WebSocket does not report that its network is gone, but a jump of the clock and
  // unacknowledged input show it.
  #check() {
    const now = Date.now();
    const slept = now - this.#lastCheck > SLEEP_THRESHOLD;
    this.#lastCheck = now;
    const stuck = this.#attached && this.#unackedSince !== null && now - this.#unackedSince > this.#ackTimeout;
    const timedOut = this.#socket && !this.#attached && now - this.#connectStarted > CONNECT_TIMEOUT;
    const paused = this.#skipping && !this.#skippedLately && this.#undrawn === 0;
    this.#skippedLately = false;
    if (stuck) this.#ackTimeout *= 2;
    if (slept || stuck || paused) this.reconnect();
    else if (timedOut) this.#lost(false);
  }
}
