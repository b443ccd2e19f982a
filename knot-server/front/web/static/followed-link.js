// Remembers the link to a new space that has led to the sign-in page. A new user must first open an invitation, which
// then continues with that link.

const KEY = "knot.followed-link";
const FORM = "/spaces/new?";
// How long the link is remembered, in milliseconds.
const LIFETIME = 24 * 60 * 60_000;

/** @param {string} path The page that the user wanted to open. */
export function rememberLink(path) {
  if (path.startsWith(FORM)) localStorage.setItem(KEY, JSON.stringify({ path, until: Date.now() + LIFETIME }));
}

/**
 * Forgets the link.
 * @returns {string | undefined} The link, unless there is none or it is too old.
 */
export function takeLink() {
  const stored = JSON.parse(localStorage.getItem(KEY) ?? "{}");
  localStorage.removeItem(KEY);
  return stored.until > Date.now() && stored.path.startsWith(FORM) ? stored.path : undefined;
}
