// Warns if a change is on fewer servers than the cluster's write policy asks for.

import { announce } from "./toasts.js";

/** @param {Headers} headers */
export function warnOfFewCopies(headers) {
  const [copies, wanted] = [headers.get("knot-copies"), headers.get("knot-copies-wanted")];
  if (copies === null || Number(copies) >= Number(wanted) || !document.querySelector("#toast")) return;
  announce(`Saved, but on only ${copies} of ${wanted} servers so far.`);
}
