// Keeps the unsaved file of a template in the browser, with the state that it is based on.

// Signing out removes everything with this prefix (drafts.js).
const name = document.querySelector("#stored").dataset.template ?? location.search;
const KEY = `knot.draft.${document.body.dataset.user}.template.${name}`;
const REGISTRY = /^["']?registry["']? *:.*(\n([ #].*)?$)*/m;
const NEW_PASSWORD = /(password["']? *:)(?! *sealed *($|[,}#])).*(\n {3,}(?! |user:).*)*/m;

export function readDraft() {
  return JSON.parse(localStorage.getItem(KEY));
}

// A new registry password is left out. The editor then asks for it again.
export function writeDraft(file, base) {
  const harmless = file.replace(REGISTRY, (registry) => registry.replace(NEW_PASSWORD, "$1"));
  localStorage.setItem(KEY, JSON.stringify({ file: harmless, base }));
}

export function removeDraft() {
  localStorage.removeItem(KEY);
}
