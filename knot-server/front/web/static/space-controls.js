// The buttons, menus and keys of spaces. A space is an element with data-space; its data-offers lists what the user can
// do with it now. All rows share the menus, in which data-needs says which offer an item belongs to.

import { whileBusy } from "./busy.js";
import { confirmDialog } from "./dialogs.js";
import { shortcuts } from "./keys.js";
import { refresh } from "./renew.js";
import { deletion, run } from "./space-requests.js";

// The space that the menus and keys apply to.
export let current = document.querySelector("#space");

export function offers(space, offer) {
  return space.dataset.offers.split(" ").includes(offer);
}

export function setCurrent(space) {
  current = space;
  if (!space) return;
  for (const item of document.querySelectorAll(".menu [data-needs]")) item.hidden = !offers(space, item.dataset.needs);
  for (const link of document.querySelectorAll(".menu [data-href]")) {
    const address = link.dataset.href.replace(/\{(\w+)\}/, (_, name) => space.dataset[name] ?? "");
    if (address) link.href = address;
    else link.removeAttribute("href");
  }
  for (const item of document.querySelectorAll("#open-in > :not(p)")) {
    item.hidden = !(item.dataset.href === "{editor}" ? space.dataset.editor : space.dataset.ssh);
  }
  document.querySelector("#open-in [data-copies]").dataset.copies = space.dataset.ssh ?? "";
}

// Does what a button's data-verb says with these spaces.
export async function press(button, elements) {
  const { verb } = button.dataset;
  const spaces = elements.map(({ dataset }) => ({ ...dataset }));
  button.closest(".menu")?.hidePopover();
  if (verb === "delete" && !(await confirmDialog(document.querySelector("#delete"), await deletion(spaces)))) return;
  await whileBusy(button, () => run(verb, spaces));
  // The event stream shows if the server is unreachable.
  await refresh().catch(() => {});
}

document.addEventListener("click", ({ target }) => {
  if (!target.closest("main") || target.closest(".bulk")) return;
  setCurrent(target.closest("[data-space]") ?? current);
  const button = target.closest("[data-verb]");
  if (button) press(button, [current]);
});

// Until a space can be entered, this link leads to its page, which waits for the editor. An address alone starts no space.
document.addEventListener("click", async (event) => {
  const link = event.target.closest('[data-href="{editor}"], [data-opens-editor]');
  if (!link) return;
  const space = { ...current.dataset };
  if (!space.editor.startsWith("/")) return;
  event.preventDefault();
  link.closest(".menu")?.hidePopover();
  if (!offers(current, "start") || (await run("start", [space]))) location.assign(space.editor);
});

const item = (verb) => document.querySelector(`#space-menu [data-verb=${verb}]:not([hidden])`);
const controls = {
  s: () => item("start") ?? item("stop"),
  r: () => item("restart"),
  t: () => current.querySelector('a[href$="/terminal"]'),
  ".": () => current.querySelector("[popovertarget=space-menu]"),
};
for (const [key, control] of Object.entries(controls)) {
  shortcuts.set(key, ({ repeat, target }) => {
    // In the list, keys apply only to the row that has the focus.
    if (!repeat && (current?.id === "space" || target.closest("[data-space], #space-menu"))) control()?.click();
  });
}

document.addEventListener("renewed", () => setCurrent(current));
setCurrent(current);
