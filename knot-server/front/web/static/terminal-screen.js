// The screen of one terminal: xterm.js with its addons. It knows no connection.

import { Terminal } from "./xterm.mjs";
import { ClipboardAddon } from "./addon-clipboard.mjs";
import { FitAddon } from "./addon-fit.mjs";
import { WebLinksAddon } from "./addon-web-links.mjs";
import { copyText } from "./clipboard.js";
import { openLink } from "./terminal-links.js";
import { followTheme } from "./terminal-theme.js";

export const SCREEN_READER_KEY = "knot.screen-reader";
// At this size, a letter is just over 8 pixels wide. WebGL rounds that down, so the text hardly moves when it takes over.
const FONT_SIZE = 13.4;
const FONT = getComputedStyle(document.documentElement).getPropertyValue("--mono");
// WebGL draws faster, but is a large download. It takes over after this many bytes of output; with `?renderer=dom` never.
const WEBGL_AFTER = new URLSearchParams(location.search).get("renderer") === "dom" ? Infinity : 64 * 1024;
// Resets what a program may have left switched on when it was cut off: the alternate screen (1047 instead of 1049, which
// would also move the cursor), mouse reports, bracketed paste, focus reports, a hidden cursor, margins, colours, a link.
const RESET_MODES = "\x1b[?1047;1000;1002;1003;1004;1006;2004l\x1b[?25h\x1b[!p\x1b[0m\x1b]8;;\x07\x1b]104\x07\x1b]110\x07\x1b]111\x07\x1b]112\x07";

// xterm.js measures the font once, so wait for this before you show a screen.
export const fontLoaded = document.fonts.load(`${FONT_SIZE}px ${FONT}`).catch(() => {});

export class Screen {
  element = Object.assign(document.createElement("section"), { className: "pane" });
  terminal;
  #fit = new FitAddon();
  #written = 0;
  #wasHidden = false;
  // A promise of the WebGL addon, or null.
  #webGl = null;
  #hint;
  #stopTheme;

  // `hint(text)` shows a text in the status bar; null removes it.
  constructor(hint) {
    this.#hint = hint;
    // The text of a link that a program sets (OSC 8) may differ from its address, so the status bar shows the address.
    const pointing = { hover: (_, address) => hint(address), leave: () => hint(null) };
    this.terminal = new Terminal({
      allowProposedApi: true,
      cursorBlink: true,
      fontFamily: FONT,
      fontSize: FONT_SIZE,
      // With less, the DOM renderer cuts off the underscores of some fonts.
      lineHeight: 1.1,
      scrollback: 10_000,
      macOptionIsMeta: true,
      screenReaderMode: localStorage.getItem(SCREEN_READER_KEY) === "on",
      linkHandler: { activate: openLink, ...pointing },
    });
    this.terminal.loadAddon(this.#fit);
    this.terminal.loadAddon(new WebLinksAddon(openLink, pointing));
    // Programs may write to the clipboard, but not read it (see queries.js).
    this.terminal.loadAddon(new ClipboardAddon(undefined, {
      readText: () => "",
      // Not awaited: the browser may ask the user first, and output must continue meanwhile.
      writeText: (_, text) => { this.#copy(text); },
    }));
    this.terminal.attachCustomKeyEventHandler((event) => !this.#isClipboardKey(event));
    this.#stopTheme = followTheme((theme) => { this.terminal.options.theme = theme; });
  }

  get isShown() {
    return this.element.clientWidth > 0;
  }

  // Returns the size that fits the element, or null while that is not shown.
  measure() {
    if (!this.isShown) {
      // Browsers allow a page only a few WebGL contexts.
      this.#webGl?.then((addon) => addon?.dispose());
      this.#webGl = null;
      this.#wasHidden = true;
      return null;
    }
    if (!this.terminal.element) this.terminal.open(this.element);
    // A hidden screen measures its letters as zero. Any change of an option measures them again.
    if (this.#wasHidden) for (const letterSpacing of [1, 0]) this.terminal.options.letterSpacing = letterSpacing;
    this.#wasHidden = false;
    const size = this.#fit.proposeDimensions();
    return size?.cols ? { columns: size.cols, rows: size.rows } : null;
  }

  resize({ columns, rows }) {
    if (this.terminal.cols !== columns || this.terminal.rows !== rows) this.terminal.resize(columns, rows);
  }

  write(bytes, done) {
    this.terminal.write(bytes, done);
    this.#written += bytes.length;
    if (this.#written > WEBGL_AFTER && !this.#webGl && this.isShown) this.#webGl = this.#loadWebGl();
  }

  // Calls `action` once all earlier output has been drawn.
  afterDrawing(action) {
    this.terminal.write("", action);
  }

  clear() {
    this.afterDrawing(() => this.terminal.reset());
  }

  // Prints a dimmed line from knot.
  printNotice(text) {
    this.terminal.write(`${RESET_MODES}\r\n\x1b[90m── ${text} ──\x1b[0m\r\n`);
  }

  dispose() {
    this.#stopTheme();
    this.element.remove();
    this.afterDrawing(() => this.terminal.dispose());
  }

  // Without WebGL, or when the browser takes the context back, xterm.js continues to draw with DOM elements.
  async #loadWebGl() {
    try {
      const { WebglAddon } = await import("./addon-webgl.mjs");
      const addon = new WebglAddon();
      addon.onContextLoss(() => addon.dispose());
      this.terminal.loadAddon(addon);
      return addon;
    } catch (error) {
      console.info("WebGL is not available, drawing without it:", error.message);
      return null;
    }
  }

  #isClipboardKey(event) {
    if (!event.ctrlKey || !event.shiftKey || event.altKey || event.metaKey) return false;
    if (event.code === "KeyC" && this.terminal.hasSelection()) {
      if (event.type === "keydown") this.#copy(this.terminal.getSelection());
      event.preventDefault();
      return true;
    }
    // The browser pastes. xterm.js would send the control character.
    return event.code === "KeyV";
  }

  async #copy(text) {
    if (!(await copyText(text))) this.#hint("The browser does not allow this page to write to the clipboard");
  }
}
