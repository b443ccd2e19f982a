// The pages of servers and backups, with live updates.

import { subscribe } from "./live.js";
import { refresh } from "./renew.js";

// Disks, checks and backups change without an event.
const INTERVAL = 5_000;

// The event stream shows if the server is unreachable.
const update = () => refresh().catch(() => {});

subscribe({ server: update }, refresh);
// A refresh would drop the selection of a command that the user is about to copy.
setInterval(() => !document.hidden && getSelection().isCollapsed && update(), INTERVAL);
