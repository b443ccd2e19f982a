// The bar for finding text in a terminal.

import { isLight } from "./terminal-theme.js";

// Text must be readable on these backgrounds.
const DECORATIONS = {
  dark: {
    matchBackground: "#6b5312", matchOverviewRuler: "#c9a227",
    activeMatchBackground: "#9c5a00", activeMatchColorOverviewRuler: "#e2e5e8",
  },
  light: {
    matchBackground: "#f6e3a1", matchOverviewRuler: "#c9a227",
    activeMatchBackground: "#ffc04d", activeMatchColorOverviewRuler: "#22272c",
  },
};

const bar = document.querySelector("#find");
const input = bar.querySelector("input");
const result = bar.querySelector("output");
// The terminal and its addon, while the bar is open.
let current = null;

export async function openFindBar(terminal) {
  const { SearchAddon } = await import("./addon-search.mjs");
  if (terminal.hasSelection()) input.value = terminal.getSelection().split("\n")[0];
  closeFindBar();
  current = { terminal, search: new SearchAddon() };
  terminal.loadAddon(current.search);
  current.search.onDidChangeResults(({ resultIndex, resultCount }) => {
    result.textContent = resultCount ? `${resultIndex + 1} of ${resultCount}` : "not found";
  });
  bar.hidden = false;
  input.select();
  input.focus();
}

export function closeFindBar() {
  bar.hidden = true;
  result.textContent = "";
  current?.search.dispose();
  current = null;
}

function find(backwards, incremental) {
  const options = { decorations: isLight() ? DECORATIONS.light : DECORATIONS.dark, incremental };
  if (!input.value) {
    current.search.clearDecorations();
    result.textContent = "";
  } else if (backwards) current.search.findPrevious(input.value, options);
  else current.search.findNext(input.value, options);
}

function returnToTerminal() {
  current.terminal.focus();
  closeFindBar();
}

input.addEventListener("input", () => find(true, true));
bar.addEventListener("submit", (event) => event.preventDefault());
bar.addEventListener("keydown", (event) => {
  if (event.key === "Escape") returnToTerminal();
  else if (event.key === "Enter" && event.target === input) find(!event.shiftKey, false);
  else return;
  event.preventDefault();
});
bar.querySelector("[data-find='up']").addEventListener("click", () => find(true, false));
bar.querySelector("[data-find='down']").addEventListener("click", () => find(false, false));
bar.querySelector("[data-find='close']").addEventListener("click", returnToTerminal);
