// The pages of a space.

import { call, send } from "./api.js";
import { acceptOnClick } from "./continuation.js";
import { actions } from "./forms.js";
import { refresh } from "./renew.js";
import "./space-controls.js";
import { showProblem } from "./toasts.js";

// How often the overview asks which ports listen.
const PORTS_INTERVAL = 1_000;

const header = document.querySelector("#space");
const path = `/spaces/${header.dataset.space}`;
const address = new URL(location.href);
let wantsTerminal = address.searchParams.get("then") === "terminal";

// The id outlasts a rename. Without `then`, the Back button does not open the terminal again.
address.pathname = address.pathname.replace(/^\/spaces\/[^/]+/, path);
address.searchParams.delete("then");
history.replaceState(null, "", address);

let isLeaving = false;

function update() {
  // The server has checked that this is a port of the space, and that the space runs.
  const destination = document.querySelector("#destination");
  if (destination && !isLeaving) {
    isLeaving = true;
    location.replace(destination.href);
  }
  const box = document.querySelector("#then-terminal");
  if (box) box.checked = wantsTerminal;
  if (!wantsTerminal || !header.querySelector('a[href$="/terminal"]')) return;
  wantsTerminal = false;
  location.assign(`${path}/terminal`);
}

document.addEventListener("renewed", update);
update();
acceptOnClick(header.dataset.space, () => refresh().catch(() => {}));

document.addEventListener("change", ({ target }) => {
  if (target.id === "then-terminal") wantsTerminal = target.checked;
});

document.addEventListener("click", async ({ target }) => {
  if (!target.closest("#show-day")) return;
  try {
    const [{ showDay }, { day }] = await Promise.all([import("./usage.js"), call("GET", `/api/v1${path}/usage`)]);
    showDay(day);
  } catch (error) {
    showProblem(error.message);
  }
});

actions.set("open-port", (form, { port }) => {
  open(form.dataset.url.replace("PORT", port), "_blank", "noopener");
});

// No event announces a port, because only the agent knows it. Its list costs far less than the page.
async function watchPorts(before) {
  const isShown = !document.hidden && header.dataset.observed === "running" && document.querySelector("#overview");
  const ports = isShown ? await send("GET", `/api/v1${path}/ports`).then(JSON.stringify, () => before) : before;
  if (ports !== before) await refresh().catch(() => {});
  setTimeout(watchPorts, PORTS_INTERVAL, ports);
}

setTimeout(watchPorts, PORTS_INTERVAL);
