// The backups of a space: follows the progress of a backup, for which the server sends no events.

import { refresh } from "./renew.js";
import "./space.js";

// In milliseconds.
const REFRESH_INTERVAL = 1_500;

setInterval(() => {
  if (!document.hidden && document.querySelector("#backing-up")) refresh().catch(() => {});
}, REFRESH_INTERVAL);
