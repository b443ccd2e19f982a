// Chooses the terminal to open if the address names none: the user's last one, and only without any a new one.

import { Session } from "./session.js";
import { listTerminals, markOf } from "./terminals.js";

// An agent remembers at most 16 ended terminals.
const MAX_ENDED = 16;

// Returns `{ id, isNew }`. `last` is the terminal that this browser showed last, and `first` the server's id for a first
// terminal. Throws if it cannot tell whether the user has a terminal.
export async function chooseTerminal(space, last, first) {
  for (let ended = 0; ; ended += 1) {
    const id = first.slice(0, -2) + String(ended).padStart(2, "0");
    const running = await listTerminals(space).catch(ignoreRefusal);
    const found = running?.find((one) => one.id === last) ?? running?.findLast((one) => markOf(one.id) === markOf(first));
    if (found) return { id: found.id, isNew: false };
    // If the id is taken, its terminal has ended, or another window has just created it. The next list shows which.
    if (!running || ended === MAX_ENDED || !(await isTaken(space, id))) return { id, isNew: true };
  }
}

// The pane explains a refusal, such as that of a stopped space.
function ignoreRefusal(error) {
  if (error.status < 400 || error.status >= 500) throw error;
}

function isTaken(space, id) {
  let session;
  return new Promise((resolve, reject) => {
    session = new Session(space, id, null, { columns: 80, rows: 24 }, {
      attached: () => resolve(true),
      closed: ({ reason }) => resolve(reason === "ended"),
      lost: reject,
    });
  }).finally(() => session.close());
}
