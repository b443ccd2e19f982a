// Retries scripts and style sheets that fail to load, and holds a form back until the scripts have run. It never reloads
// the page, which would lose the user's input. Not a module, because it must run before the user can type.
//
// A browser remembers a failed module, so each attempt uses another directory. A page must therefore have one module
// that imports all others: otherwise their common imports would run twice. That does no harm to times.js.

(() => {
  // The time before each further attempt, in milliseconds.
  const PAUSES = [200, 1_000, 3_000];

  // style.css shows the message #not-loaded unless this is "watched".
  const { dataset } = document.documentElement;
  if (dataset.files) return;
  dataset.files = "watched";

  // The document, and each file that is being retried.
  let awaited = 1;
  /** @type {SubmitEvent | undefined} */
  let held;

  document.addEventListener("DOMContentLoaded", arrive);

  addEventListener("error", ({ target }) => {
    const isFile = target instanceof HTMLScriptElement || (target instanceof HTMLLinkElement && target.rel === "stylesheet");
    if (isFile) retry(target);
  }, { capture: true });

  addEventListener("submit", (event) => {
    if (awaited === 0) return;
    event.preventDefault();
    event.stopImmediatePropagation();
    held = event;
  }, { capture: true });

  /** @param {HTMLElement} failed */
  function retry(failed) {
    const attempt = Number(failed.dataset.attempt ?? 0);
    if (attempt === 0) awaited += 1;
    if (attempt === PAUSES.length) {
      dataset.files = "failed";
      return arrive();
    }
    // The clone of a script would not run.
    const next = document.createElement(failed.localName);
    for (const { name, value } of failed.attributes) {
      next.setAttribute(name, value.replace(/^(\/static\/\w+)[^/]*/, `$1-${attempt + 1}`));
    }
    next.dataset.attempt = String(attempt + 1);
    next.addEventListener("load", arrive);
    setTimeout(() => failed.replaceWith(next), PAUSES[attempt]);
  }

  function arrive() {
    awaited -= 1;
    if (awaited === 0 && held?.target instanceof HTMLFormElement) held.target.requestSubmit(held.submitter);
  }
})();
