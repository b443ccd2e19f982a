// Suppresses replies to terminal queries. Programs ask a terminal for its type, cursor position and colours, and it
// replies as if the user had typed. If several windows show one terminal, only one may reply, and none to replayed
// output.

const SEQUENCES = [
  { final: "c" }, { prefix: ">", final: "c" }, { prefix: "=", final: "c" },
  { final: "n" }, { prefix: "?", final: "n" },
  { intermediates: "$", final: "p" }, { prefix: "?", intermediates: "$", final: "p" },
  { prefix: ">", final: "q" }, { prefix: "?", final: "u" }, { prefix: "?", final: "S" },
  { final: "x" }, { intermediates: "$", final: "w" }, { intermediates: "*", final: "y" },
];
// Window operations that reply. The others change something.
const WINDOW_REPORTS = [11, 13, 14, 15, 16, 18, 19, 20, 21];
const COLOURS = [4, 5, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 21];
const CLIPBOARD = 52;

// While `muted()` returns true, the terminal sends no replies and does not write to the clipboard.
export function muteQueries({ parser }, muted) {
  for (const sequence of SEQUENCES) parser.registerCsiHandler(sequence, () => muted());
  parser.registerCsiHandler({ final: "t" }, ([kind]) => WINDOW_REPORTS.includes(kind) && muted());
  parser.registerEscHandler({ final: "Z" }, () => muted());
  for (const number of COLOURS) {
    parser.registerOscHandler(number, (data) => /(^|[;=])\?(;|$)/.test(data) && muted());
  }
  // Programs may write to the clipboard, but not read it. Queries never get a reply, so a program in the space cannot
  // even find out whether it holds anything.
  parser.registerOscHandler(CLIPBOARD, (data) => muted() || data.split(";")[1]?.trim() === "?");
  for (const intermediates of ["$", "+"]) parser.registerDcsHandler({ intermediates, final: "q" }, () => muted());
}
