// A pane: a screen that is connected to one terminal, and the state of that connection.

import { call, redirectToSignIn } from "./api.js";
import { muteQueries } from "./queries.js";
import { Session } from "./session.js";
import { ensureRunning } from "./starting.js";
import { acceptOffers } from "./terminal-browser.js";
import { applyControlKey } from "./terminal-keys.js";
import { Screen } from "./terminal-screen.js";

// If a terminal ends within this time after it was reattached, in milliseconds, do not reattach it again.
const REATTACH_INTERVAL = 10_000;
const SHELL = { name: "", command: [], environment: { TERM: "xterm-256color", COLORTERM: "truecolor" }, directory: null };
// Explanations of common signals.
const SIGNALS = {
  1: " (hung up)", 2: " (interrupted)", 6: " (aborted)", 9: " (killed)", 11: " (segmentation fault)", 15: " (terminated)",
};

export class Pane {
  id;
  screen;
  session = null;
  // One of connecting, connected, lost and ended; the same in words; and the reason for the last two.
  state = "connecting";
  text = "connecting";
  why = "";
  // The title that the program has set.
  title = "";
  // Whether the terminal still has to be created, and whether it has output that the user has not seen.
  isNew;
  hasNews = false;
  #space;
  #page;
  // The size that fits this pane. The terminal itself has the size of the active viewer's window.
  #size;
  // Whether this is the active viewer, and whether output is a replay; both for the output that xterm.js is drawing.
  #isActive = false;
  #isReplay = false;
  #lastReattach = 0;
  #resizes = new ResizeObserver(() => requestAnimationFrame(() => this.fit()));

  // `page` has these functions:
  //
  //   changed()      a public field has changed
  //   attached()     the pane has connected
  //   exited(pane)   the shell has ended without an error
  //   renew(pane)    the user wants a new terminal in place of this one
  //   hint(text)     like changed(), and shows a text instead of the state; null shows the state again
  constructor(space, { id, isNew = false, size = { columns: 80, rows: 24 } }, page) {
    Object.assign(this, { id, isNew, screen: new Screen(page.hint) });
    this.#space = space;
    this.#size = size;
    this.#page = page;
    const { terminal, element } = this.screen;
    const muted = () => this.#isReplay || !this.#isActive;
    muteQueries(terminal, muted);
    acceptOffers(terminal, muted);
    terminal.onData((text) => {
      if (this.session) this.session.input(applyControlKey(text));
      else if (text === "\r") this.continueAfterEnd();
    });
    terminal.onBinary((text) => this.session?.binaryInput(text));
    terminal.onResize(page.changed);
    terminal.onTitleChange((title) => {
      this.title = title;
      page.changed();
    });
    this.#resizes.observe(element);
  }

  // Adapts the terminal to the size of the pane.
  fit() {
    const size = this.screen.measure();
    if (!size) return;
    this.hasNews = false;
    this.session?.catchUp();
    if (size.columns === this.#size.columns && size.rows === this.#size.rows) return;
    this.#size = size;
    this.screen.resize(size);
    this.session?.resize(size);
  }

  connect() {
    const { screen } = this;
    this.session?.close();
    this.session = new Session(this.#space, this.id, this.isNew ? SHELL : null, this.#size, {
      attached: (place) => this.#onAttached(place),
      snapshot: () => screen.clear(),
      output: (bytes, replayed, done) => this.#onOutput(bytes, replayed, done),
      size: (size) => screen.afterDrawing(() => screen.resize(size)),
      active: (value) => screen.afterDrawing(() => { this.#isActive = value; }),
      isVisible: () => !document.hidden && screen.element.isConnected,
      lost: (opened, why) => this.#onLost(opened, why),
      closed: (closed) => this.#onClosed(closed),
    });
    this.#show("connecting", "connecting");
  }

  // After the end, does what the notice offers: signs in again and returns to this terminal, or opens a new one, after
  // starting the space if necessary.
  continueAfterEnd() {
    if (this.state !== "ended") return;
    if (this.why === "signed_out") redirectToSignIn();
    else if (this.why === "space_stopped") this.#startSpace();
    else this.#page.renew(this);
  }

  // Reattaches after a sign-out if the user has signed in again in another window.
  async resume() {
    if (this.why !== "signed_out") return;
    const error = await this.#accessError();
    if (!error && this.why === "signed_out") this.#reattach();
  }

  // Detaches from the terminal, which continues to run.
  dispose() {
    this.session?.close();
    this.#resizes.disconnect();
    this.screen.dispose();
  }

  #show(state, text, why = "") {
    Object.assign(this, { state, text, why });
    this.#page.hint(null);
  }

  #onAttached(place) {
    this.isNew = false;
    this.screen.afterDrawing(() => {
      this.#isActive = place.active;
      this.screen.resize(place.size);
    });
    this.#show("connected", "connected");
    this.#page.attached();
  }

  #onOutput(bytes, replayed, done) {
    this.screen.afterDrawing(() => { this.#isReplay = replayed; });
    this.screen.write(bytes, done);
    if (replayed || this.hasNews || this.screen.element.isConnected) return;
    this.hasNews = true;
    this.#page.changed();
  }

  #onLost(opened, why) {
    const reason = { server_draining: "its server is stopping, ", unreachable: "the space is unreachable, " }[why] ?? "";
    this.#show("lost", `${reason}reconnecting`, why ?? "");
    if (!opened) this.#checkAccess();
  }

  #onClosed(closed) {
    this.session = null;
    if (closed.reason === "access_lost") this.#checkAccess(closed);
    else this.#showEnd(describeEnd(closed), closed.reason);
    if (closed.exit?.code === 0) this.#page.exited(this);
  }

  // Shows the end of the terminal in the status bar, and on the screen what Enter does now.
  #showEnd(text, why) {
    if (this.state === "ended") return;
    this.session?.close();
    this.session = null;
    const next = {
      space_stopped: "Press Enter to start the space and open a new terminal",
      signed_out: "Press Enter to sign in again and continue",
    }[why] ?? "Press Enter to open a new terminal";
    this.screen.printNotice(`${text}. ${next}.`);
    this.#show("ended", text, why);
  }

  async #startSpace() {
    this.#show("connecting", "starting the space");
    try {
      await ensureRunning(this.#space, (observed) => this.#show("connecting", `starting the space: ${observed}`));
      this.#page.renew(this);
    } catch (error) {
      this.#showEnd(error.message, error.status === 401 ? "signed_out" : "space_stopped");
    }
  }

  // Finds out why the connection failed. A WebSocket gives no reason when the server rejects it, but a plain request does.
  // `closed` is the server's last message, if there was one.
  async #checkAccess(closed = null) {
    const error = await this.#accessError();
    if (error?.status === 401) this.#showEnd("you were signed out", "signed_out");
    else if ([403, 404].includes(error?.status)) this.#showEnd(error.message, "access_lost");
    // The user may have signed in again in another window. Reattach only once, or this could loop forever.
    else if (closed && !error && Date.now() - this.#lastReattach > REATTACH_INTERVAL) this.#reattach();
    else if (closed) this.#showEnd(closed.detail, closed.reason);
  }

  #accessError() {
    return call("GET", `/api/v1/spaces/${encodeURIComponent(this.#space)}`).then(() => null, (error) => error);
  }

  // Attaches to the same terminal again and redraws it completely.
  #reattach() {
    this.#lastReattach = Date.now();
    this.screen.clear();
    this.connect();
  }
}

function describeEnd({ reason, detail, exit }) {
  if (exit?.signal !== undefined) return `ended by signal ${exit.signal}${SIGNALS[exit.signal] ?? ""}`;
  if (exit) return `ended with status ${exit.code}`;
  return { space_stopped: "the space has stopped", unknown_terminal: "this terminal no longer exists" }[reason] ?? detail;
}
