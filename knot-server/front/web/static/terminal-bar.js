// Draws the bar of the terminal page: the tabs, and the state of the active pane.
//
// For styles and for programs that watch the page, the root element has two attributes. data-state is connecting,
// connected, ended or lost. data-why is the reason for the last two, as the server names it; only `signed_out` comes from
// this page.

import { markOf, terminalAddress } from "./terminals.js";
import { cloneTemplate } from "./toasts.js";

// The value of data-status for each state.
const TONES = { connecting: "starting", connected: "ok", lost: "warning", ended: "stopped" };
const status = document.querySelector("#status");
const continueButton = document.querySelector("#again");
const tabs = document.querySelector("#tabs");
const avatars = [...document.querySelector("#others").content.children];

// Shows the state of a pane. A `hint` replaces its text.
export function showState({ state, text, why = "" }, hint = null) {
  Object.assign(document.documentElement.dataset, { state, why });
  setText(status, hint ?? text);
  status.toggleAttribute("data-hint", hint !== null);
  status.parentElement.dataset.status = TONES[state];
  continueButton.hidden = state !== "ended";
  setText(continueButton, { signed_out: "Sign in again", space_stopped: "Start space" }[why] ?? "New terminal");
  // Behind a load balancer, the next connection may go through any server.
  if (state === "lost" && document.documentElement.dataset.failover !== "ready") document.querySelector("#through").hidden = true;
}

// Shows a link for each terminal. On wide screens, the first link of a tab stands for all of its panes.
export function showTabs(layout, panes, nameOf) {
  const links = new Map([...tabs.querySelectorAll("a")].map((link) => [link.dataset.terminal, link]));
  for (const [id, link] of links) if (!layout.all.includes(id)) link.remove();
  const isSplit = !matchMedia("(width < 48rem)").matches;
  const entries = layout.tabs.flatMap((tab) => tab.ids.map((id) => ({ id, tab })));
  entries.forEach(({ id, tab }, index) => {
    const link = links.get(id) ?? createTab(id);
    const covered = isSplit ? tab.ids : [id];
    link.hidden = covered[0] !== id;
    link.dataset.opens = isSplit ? tab.active : id;
    link.ariaCurrent = covered.includes(layout.active) ? "true" : null;
    setText(link.querySelector("span"), nameOf(link.dataset.opens));
    link.querySelector(".badge").hidden = !covered.some((one) => panes.get(one)?.hasNews);
    if (tabs.children[index] !== link) tabs.children[index].before(link);
  });
}

function createTab(id) {
  const link = cloneTemplate("#tab");
  link.dataset.terminal = id;
  link.href = terminalAddress(id);
  link.append(avatars.find(({ dataset }) => dataset.mark === markOf(id))?.cloneNode(true) ?? "");
  return link;
}

// Screen readers would repeat a text that is set again.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}
