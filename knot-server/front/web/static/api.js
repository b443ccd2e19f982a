// Calls the API. Every failure becomes a `Problem` with a message for users.

import { warnOfFewCopies } from "./copies.js";

export class Problem extends Error {
  constructor({ title, detail, status = 0, code = "", field = null, clashes = [] }) {
    super(detail || title || "The server gave no reason.");
    this.status = status;
    this.code = code;
    // The field of the request body that caused the error, if there is one.
    this.field = field;
    // The fields that another user has changed too.
    this.clashes = clashes;
  }
}

// Lets a server that lacks the user's latest changes respond with older data. The page then shows a banner.
// Pages repeat no change that may have been made, so their names never mean deleted resources.
// Messages name the controls of the pages instead of commands.
export const AVAILABLE = { prefer: "knot-available, knot-current-names, knot-controls" };
// How often to repeat a request that needs these changes. A load balancer may pass it to the server that has them.
const MAX_REPEATS = 2;

// The number of changes that wait for their response.
export const writes = { unconfirmed: 0 };

let signingIn = null;

// Asks the user to sign in, and returns whether that happened. Concurrent calls share one dialog.
export function signInAgain() {
  signingIn ??= import("./sign-in-dialog.js").then(({ ask }) => ask()).finally(() => (signingIn = null));
  return signingIn;
}

// Like `send`, but if the session has ended, lets the user sign in and repeats the request.
export async function call(...request) {
  try {
    return await send(...request);
  } catch (error) {
    if (error.code !== "unauthenticated" || !document.querySelector("#sign-in-again")) throw error;
    if (await signInAgain()) return send(...request);
    throw new Problem({ ...error, detail: "You are signed out. Sign in, then try again." });
  }
}

// Sends `body` as JSON; a string is sent unchanged, with content type `type`. Plain forms cannot send these types, so a
// page of another origin cannot change anything without a preflight request.
export async function send(method, path, body, { type = "application/json", headers = {} } = {}) {
  let response;
  const count = method === "GET" ? 0 : 1;
  writes.unconfirmed += count;
  try {
    for (let repeats = 0; !response || (repeats <= MAX_REPEATS && (await isCutOff(response))); repeats += 1) {
      response = await fetch(path, {
        method,
        headers: { accept: "application/json", ...AVAILABLE, ...(method === "GET" ? {} : { "content-type": type }), ...headers },
        body: body === undefined || typeof body === "string" ? body : JSON.stringify(body),
      });
    }
  } catch {
    const advice = count ? "Check whether your change was saved before you try again." : "Try again in a moment.";
    throw new Problem({ detail: `The server does not respond. ${advice}` });
  } finally {
    writes.unconfirmed -= count;
  }
  const text = await response.text();
  const json = parseJson(text);
  // failover.js then looks for a server that can store changes.
  if (json?.code === "not_writable") dispatchEvent(new Event("knot:not-writable"));
  if (!response.ok) {
    throw new Problem({ title: `${response.status} ${response.statusText}`, ...json, status: response.status });
  }
  warnOfFewCopies(response.headers);
  return json;
}

// For use when the session has ended. After signing in, the user returns to this page.
export function redirectToSignIn() {
  location.assign(`/sign-in?next=${encodeURIComponent(location.pathname + location.search)}`);
}

// Waits for a time in milliseconds, such as between two attempts.
export function delay(time) {
  return new Promise((resolve) => setTimeout(resolve, time));
}

// Whether a server has refused a request without processing it, because it cannot reach another one.
async function isCutOff(response) {
  if (response.status !== 503 || response.headers.get("knot-behind-reason") !== "unreachable") return false;
  return parseJson(await response.clone().text())?.code === "behind";
}

function parseJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
