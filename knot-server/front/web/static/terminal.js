// The terminal page: a tab or a split for each terminal of the space.
//
// The address names the active terminal, with `new` until that exists. So a reload never opens another shell. The layout
// is stored for this window, and for windows that the browser opens later.
// A tab holds up to four splits. On a phone, each split is a tab.

import { delay } from "./api.js";
import { acceptOnClick, watchOffer } from "./continuation.js";
import { moveOn, prepareMove } from "./failover.js";
import { closeFindBar, openFindBar } from "./find.js";
import { randomId } from "./random.js";
import { showState, showTabs } from "./terminal-bar.js";
import { finishSignIn } from "./terminal-browser.js";
import { chooseTerminal } from "./terminal-choice.js";
import { listenToKeyRow, listenToShortcuts } from "./terminal-keys.js";
import { Layout, MAX_PANES } from "./terminal-layout.js";
import { Pane } from "./terminal-pane.js";
import { SCREEN_READER_KEY, fontLoaded } from "./terminal-screen.js";
import { askForName, endTerminal, listTerminals, markOf, terminalAddress, terminalList } from "./terminals.js";
import { announce, showProblem } from "./toasts.js";

// All times are in milliseconds. After the window was hidden for this long, its connections may be dead.
const MAX_HIDDEN = 60_000;
// How often to look for terminals that other windows have opened or renamed.
const LIST_INTERVAL = 15_000;
// How long a connection may be lost before the page tries another server.
const MOVE_DELAY = 2_000;
// Up to this number of panes, the user's other tabs connect before they are opened, and so can report new output.
const MAX_EAGER_PANES = 9;
const UNSENT_KEY = "knot.unsent-input";

const container = document.querySelector("#terminal");
const { space, first } = container.dataset;
const mark = markOf(first);
const pageTitle = document.title;
const query = new URLSearchParams(location.search);
const requested = query.get("terminal")?.toLowerCase().match(/^[0-9a-f-]{36}$/)?.[0];
const layoutKey = `knot.terminals.${mark}.${space}`;
const layout = new Layout((requested && sessionStorage.getItem(layoutKey)) ?? localStorage.getItem(layoutKey));
const panes = new Map();
const names = new Map();
let hint = null;
let moveTimer = null;
let listRequests = 0;

const activePane = () => panes.get(layout.active);
const nameOf = (id) => names.get(id) ?? "shell";
const newId = () => mark + randomId().slice(mark.length);

const paneEvents = {
  changed: showBar,
  attached() {
    prepareMove();
    updateList();
  },
  exited: ({ id }) => closePane(id),
  renew: ({ id: old }) => panes.has(old) && openNew((id) => {
    layout.replace(old, id);
    forget(old);
  }),
  hint(text) {
    hint = text;
    showBar();
  },
};

function addPane(terminal) {
  const pane = new Pane(space, terminal, paneEvents);
  panes.set(pane.id, pane);
  pane.screen.element.addEventListener("focusin", () => pane.id !== layout.active && select(pane.id));
  // By then the pane is in its place, so that a new shell starts with the right size.
  queueMicrotask(() => {
    pane.connect();
    if (terminal.unsent) pane.session.adopt(terminal.unsent);
  });
  return pane;
}

function forget(id) {
  layout.remove(id);
  panes.get(id)?.dispose();
  panes.delete(id);
  names.delete(id);
}

// Closes the pane of an ended terminal. The last pane stays, and the keyboard passes only to a pane that is already open.
function closePane(id) {
  if (!panes.has(id) || panes.size === 1) return;
  const wasShown = layout.shown.includes(id);
  forget(id);
  if (!activePane()) layout.select([...panes.keys()].at(-1));
  if (wasShown) select(layout.active);
  else showBar();
}

// Opens a new terminal. `place(id)` puts it into the layout.
function openNew(place) {
  place(addPane({ id: newId(), isNew: true }).id);
  select(layout.active);
}

// Shows a terminal, and gives it the keyboard.
function select(id) {
  layout.select(id);
  closeFindBar();
  showPanes();
  activePane().screen.terminal.focus();
  document.querySelector("#tabs [aria-current]").scrollIntoView({ inline: "nearest" });
  for (const storage of [sessionStorage, localStorage]) storage.setItem(layoutKey, JSON.stringify(layout));
}

function showPanes() {
  const shown = layout.shown.map((id) => panes.get(id) ?? addPane({ id }));
  const elements = shown.map((pane) => pane.screen.element);
  for (const child of [...container.children]) if (!elements.includes(child)) child.remove();
  elements.forEach((element, index) => {
    element.classList.toggle("active", shown[index] === activePane());
    if (!element.isConnected) container.insertBefore(element, container.children[index] ?? null);
  });
  for (const pane of shown) pane.fit();
  showBar();
}

function showBar() {
  const pane = activePane();
  if (!pane) return;
  showState(pane, hint);
  showTabs(layout, panes, nameOf);
  for (const { id, screen } of panes.values()) screen.element.ariaLabel = `Terminal: ${nameOf(id)}`;
  const { cols, rows, options } = pane.screen.terminal;
  document.querySelector("#size").textContent = `${nameOf(pane.id)}, ${cols} × ${rows}`;
  document.querySelector("#reader").ariaPressed = String(options.screenReaderMode);
  document.title = pane.title ? `${pane.title} · ${pageTitle}` : pageTitle;
  const address = terminalAddress(pane.id, pane.isNew);
  if (address !== location.pathname + location.search) history.replaceState(null, "", address);
  watchConnection(pane.state === "lost");
}

function watchConnection(isLost) {
  if (!isLost) clearInterval(moveTimer);
  moveTimer = isLost ? moveTimer ?? setInterval(moveOn, MOVE_DELAY) : null;
}

// Adds tabs for terminals that were opened elsewhere, and removes those of terminals that no longer exist.
async function updateList() {
  const request = ++listRequests;
  // The status of the pane reports failures.
  const running = await listTerminals(space).catch(() => null);
  if (!running || request !== listRequests) return;
  const isGone = (id) => !panes.has(id) || ["unknown_terminal", "space_stopped"].includes(panes.get(id).why);
  layout.all.filter((id) => id !== layout.active && isGone(id) && !running.some((one) => one.id === id)).forEach(forget);
  for (const { id, name, size } of running) {
    names.set(id, name);
    layout.add(id);
    if (markOf(id) === mark && !panes.has(id) && panes.size < MAX_EAGER_PANES) addPane({ id, size });
  }
  showPanes();
}

const commands = {
  newTab: () => openNew((id) => layout.select(id)),
  split() {
    if (layout.shown.length < MAX_PANES) openNew((id) => layout.split(id));
    else announce(`A tab holds ${MAX_PANES} terminals. Alt T opens another tab.`);
  },
  selectTab(index) {
    layout.selectTab(index);
    select(layout.active);
  },
  find: () => openFindBar(activePane().screen.terminal),
  // Without this, keyboard users could not leave the terminal.
  leave: () => document.querySelector(".termbar a").focus(),
  list: terminalList(space, () => layout.active, updateList),
  rename: () => askForName(space, layout.active, nameOf(layout.active), updateList),
  finishSignIn,
  shortcuts: () => document.querySelector("#shortcuts").showModal(),
  again: () => activePane().continueAfterEnd(),
  reader() {
    const on = !activePane().screen.terminal.options.screenReaderMode;
    for (const { screen } of panes.values()) screen.terminal.options.screenReaderMode = on;
    localStorage.setItem(SCREEN_READER_KEY, on ? "on" : "off");
    showBar();
  },
  end() {
    const { id } = activePane();
    endTerminal(space, id).then(() => closePane(id), (error) => showProblem(error.message));
  },
};

function onClick(event) {
  const control = event.target.closest("[data-command], [data-opens]");
  if (!control || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  control.closest("[popover]")?.hidePopover();
  control.closest("dialog")?.close();
  // A dialog returns the focus to where it was.
  activePane().screen.terminal.focus();
  // A double click must not open two shells.
  if (event.detail > 1) return;
  if (control.dataset.opens) select(control.dataset.opens);
  else commands[control.dataset.command]();
}

// After a change of networks, or after the window was hidden for a while, a connection may be dead although it looks
// open. Connecting again is cheap and loses nothing.
function reconnectWhenNeeded() {
  let hiddenSince = null;
  addEventListener("online", () => panes.forEach((pane) => pane.session?.reconnect()));
  document.addEventListener("visibilitychange", () => {
    const wasHiddenLong = hiddenSince !== null && Date.now() - hiddenSince > MAX_HIDDEN;
    hiddenSince = document.hidden ? Date.now() : null;
    if (document.hidden) return;
    for (const pane of panes.values()) {
      pane.resume();
      if (wasHiddenLong || pane.state === "lost") pane.session?.reconnect();
      else pane.session?.catchUp();
    }
  });
}

// Input that no server has acknowledged moves with the page to another server.
function carryUnsentInput() {
  const arrived = JSON.parse(sessionStorage.getItem(UNSENT_KEY));
  sessionStorage.removeItem(UNSENT_KEY);
  if (arrived?.layoutKey === layoutKey) arrived.terminals.forEach(addPane);
  addEventListener("knot:leaving", ({ detail }) => {
    const all = [...panes.values()].map(({ id, isNew, session }) => ({ id, isNew, unsent: session?.unsent() }));
    detail[UNSENT_KEY] = JSON.stringify({ layoutKey, terminals: all.filter(({ unsent }) => unsent) });
  });
}

async function terminalToOpen() {
  if (requested || query.has("new")) return { id: requested ?? newId(), isNew: query.has("new") };
  for (;;) {
    const chosen = await chooseTerminal(space, layout.active, first).catch(() => null);
    if (chosen) return chosen;
    showState({ state: "lost", text: "the space is unreachable, reconnecting", why: "unreachable" });
    watchConnection(true);
    await delay(MOVE_DELAY);
  }
}

prepareMove();
// The space's page shows the restore, and then returns to a new shell.
acceptOnClick(space, () => location.replace(`/spaces/${space}?then=terminal`));
watchOffer(space, document.querySelector("header"));
const [opening] = await Promise.all([terminalToOpen(), fontLoaded]);
// None of the user's earlier terminals is left.
if (opening.isNew && !query.has("new")) layout.all.forEach(forget);
carryUnsentInput();
if (!panes.has(opening.id)) addPane(opening);
select(opening.id);
updateList();
listenToShortcuts(commands);
listenToKeyRow(() => activePane().screen.terminal);
reconnectWhenNeeded();
addEventListener("click", onClick);
addEventListener("resize", showBar);
setInterval(() => document.hidden || activePane().state !== "connected" || updateList(), LIST_INTERVAL);
