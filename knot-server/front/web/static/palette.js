// The command palette. The server finds and renders its options.

import { signInAgain } from "./api.js";
import { run } from "./space-requests.js";

const palette = document.querySelector("#palette");
const input = palette.querySelector("input");
const list = palette.querySelector("[role=listbox]");
const selected = () => list.querySelector('[aria-selected="true"]');
let request = null;
let loading = null;

export function openPalette() {
  input.value = "";
  palette.showModal();
  search();
}

// Shows the options for the text in the input.
function search() {
  request?.abort();
  const { signal } = (request = new AbortController());
  loading = load(signal).catch(() => {
    if (!signal.aborted) list.textContent = "The server does not respond. Try again in a moment.";
  });
}

async function load(signal) {
  const response = await fetch(`/search?q=${encodeURIComponent(input.value)}`, { signal });
  if (response.redirected) return (await signInAgain()) ? load(signal) : palette.close();
  if (!response.ok) throw new Error(response.statusText);
  list.innerHTML = await response.text();
  list.querySelectorAll("[role=option]").forEach((option, at) => (option.id = `option-${at}`));
  select(list.querySelector("[role=option]"));
}

function select(option) {
  selected()?.setAttribute("aria-selected", "false");
  option.ariaSelected = "true";
  option.scrollIntoView({ block: "nearest" });
  input.setAttribute("aria-activedescendant", option.id);
}

function choose(option, { ctrlKey, metaKey }) {
  if (!option || option.ariaDisabled) return;
  const { href, terminal, types, clicks, verb } = option.dataset;
  if (types) {
    input.value = types;
    input.focus();
    return search();
  }
  palette.close();
  if (verb) run(verb, [option.dataset]);
  else if (clicks) document.querySelector(clicks).click();
  else location.assign(((ctrlKey || metaKey) && terminal) || href);
}

for (const button of document.querySelectorAll("[data-palette]")) button.addEventListener("click", openPalette);
input.addEventListener("input", search);
input.addEventListener("keydown", async (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step && event.key !== "Enter") return;
  event.preventDefault();
  // The key is meant for the options of the complete text.
  await loading;
  const options = [...list.querySelectorAll("[role=option]")];
  if (!step) choose(selected(), event);
  else if (options.length > 0) select(options.at((options.indexOf(selected()) + step) % options.length));
});
palette.addEventListener("click", (event) => {
  if (event.target === palette) palette.close();
  else choose(event.target.closest("[role=option]"), event);
});
