// Starts, stops, restarts, rebuilds and deletes spaces, and reports the outcome.

import { call, send } from "./api.js";
import { announce, clearProblem, showProblem } from "./toasts.js";

const MAX_PARALLEL = 4;
const WORK = {
  uncommitted: "uncommitted file",
  unpushed: "unpushed commit",
  stashed: "stashed change",
  unfinished: "unfinished git operation",
};
const IN_PROGRESS = { start: "Starting", stop: "Stopping", restart: "Restarting", rebuild: "Rebuilding", delete: "Deleting" };

function describe(spaces) {
  return spaces.length === 1 ? spaces[0].name : `${spaces.length} spaces`;
}

// Returns the texts of the dialog that asks before these spaces are deleted.
export async function deletion(spaces) {
  const checkouts = spaces.filter((one) => one.hasCheckout !== undefined);
  const lines = await Promise.all([...checkouts.map(unsavedWork), ...spaces.map(missingWork)]);
  return { name: describe(spaces), work: lines.flat().filter(Boolean).join("\n") };
}

// Returns a line for each other server that has work which the space lacks, or may have.
async function missingWork({ space, name }) {
  const shown = await send("GET", `/api/v1/spaces/${encodeURIComponent(space)}?files=true`).catch(() => null);
  const copies = (shown?.other_copies ?? []).filter((copy) => copy.backup);
  const lines = copies.map((copy) => `The copy on ${copy.server} has work that is missing from ${name}.`);
  return [...lines, shown?.files?.awaited_work && `${name}: ${shown.files.awaited_work}.`];
}

async function unsavedWork({ space, name }) {
  const work = await send("GET", `/api/v1/spaces/${encodeURIComponent(space)}/work?fresh=true`).catch(() => null);
  if (!work?.known) return `knot cannot tell whether ${name} has uncommitted or unpushed work.`;
  const parts = Object.entries(WORK).filter(([field]) => work[field] > 0);
  const counts = parts.map(([field, noun]) => `${work[field]} ${noun}${work[field] === 1 ? "" : "s"}`);
  return counts.length > 0 && `${name} has ${new Intl.ListFormat("en-GB").format(counts)}.`;
}

// Sends a request for each `{ space, name }`. A failure does not stop the others. Returns whether all succeeded.
export async function run(verb, spaces) {
  const [waiting, done, failed] = [[...spaces], [], []];
  const work = async () => {
    for (let next; (next = waiting.shift()); ) {
      const path = `/api/v1/spaces/${encodeURIComponent(next.space)}`;
      try {
        await (verb === "delete" ? call("DELETE", path) : call("POST", `${path}/${verb}`));
        done.push(next);
      } catch (error) {
        // The user has declined to sign in, and is not asked again for each space.
        const affected = error.status === 401 ? [next, ...waiting.splice(0)] : [next];
        failed.push(...affected.map(({ name }) => ({ name, error })));
      }
    }
  };
  clearProblem();
  await Promise.all(Array.from({ length: MAX_PARALLEL }, work));
  const undo = verb === "stop" ? ["Start again", () => run("start", done)] : [];
  if (done.length > 0) announce(`${IN_PROGRESS[verb]} ${describe(done)}.`, ...undo);
  if (failed.length > 0) showProblem(`Cannot ${verb} ${describe(failed)}: ${failed[0].error.message}`);
  return failed.length === 0;
}
