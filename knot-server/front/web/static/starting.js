// Starts a space and waits until it is running.

import { call, delay } from "./api.js";

const POLL_INTERVAL = 500;
// How long to wait for a startup script before the terminal opens anyway.
const SCRIPT_PATIENCE = 5_000;
// The home has a shorter deadline of its own.
const START_TIMEOUT = 15 * 60_000;

// Returns once the space can be entered; throws an error with a message for users. Calls `onState` with each observed state.
export async function ensureRunning(space, onState) {
  const path = `/api/v1/spaces/${encodeURIComponent(space)}`;
  const before = await call("POST", `${path}/start${isRepairable(await call("GET", path)) ? "?connecting=true" : ""}`);
  // Behind a load balancer, the responses may come from a server that has not learned of the start yet.
  let startSeen = false;
  let scriptSeen = null;
  for (let deadline = Date.now() + START_TIMEOUT; Date.now() < deadline; await delay(POLL_INTERVAL)) {
    const current = await call("GET", path).catch(ignoreTemporary);
    if (!current) continue;
    // The home has deadlines for a build and for creation commands too.
    if (current.setup?.steps.some(({ running }) => running) && current.home_reachable) deadline = Date.now() + START_TIMEOUT;
    if (current.observed === "running" || isRepairable(current)) return;
    if (current.observed === "starting" && current.enterable) {
      scriptSeen ??= Date.now();
      if (Date.now() - scriptSeen > SCRIPT_PATIENCE) return;
    }
    if (startSeen && current.desired === "stopped") throw new Error("the space was stopped again");
    startSeen ||= current.desired === "running";
    // After an earlier failure, the state stays "failed" until the home learns of the new start.
    const failed = current.observed === "failed" && current.generation !== before.generation;
    if (failed) throw new Error(`the space failed to start: ${current.cause ?? "no cause was given"}`);
    onState(current.observed);
  }
  throw new Error("the space is still not running");
}

// Returns whether the startup script has failed, and the space still runs.
function isRepairable(space) {
  return space.desired === "running" && space.observed === "failed" && space.enterable;
}

// Ignores connection failures and server errors, because another server may handle the next request.
function ignoreTemporary(error) {
  if (error.status > 0 && error.status < 500) throw error;
}
