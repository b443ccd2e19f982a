// Reads lines of JSON, and answers each with one. Files are arrays of bytes.
const { createInterface } = require("node:readline");
const Automerge = require(process.argv[1]);

// JSON, with a tag for each type that it lacks.
function tagged(value) {
  if (Automerge.isCounter(value)) return { counter: value.value };
  if (Automerge.isImmutableString(value)) return { immutable: value.val };
  if (value instanceof Date) return { date: value.getTime() };
  if (value instanceof Uint8Array) return { bytes: [...value] };
  if (Array.isArray(value)) return value.map(tagged);
  if (value === null || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, tagged(member)]));
}

const EDITS = [
  (doc, n) => Automerge.splice(doc, ["title"], 0, 0, `ü😀${n}`),
  (doc, n) => doc.uses.increment(n - 3),
  (doc, n) => doc.steps.splice(n % (doc.steps.length + 1), 0, `step ${n}`),
  (doc) => doc.steps.pop(),
  (doc, n) => (doc.tags[`t/${n % 3}`] = true),
  (doc, n) => delete doc.tags[`t/${n % 3}`],
  (doc, n) => (doc.limits[n % 3] = n % 2 ? null : n),
  (doc, n) => (doc.part.ratio = n / 4),
  (doc, n) => doc.part.runs.increment(n),
  (doc, n) => (doc.due = new Date(n * 1e11)),
  (doc, n) => (doc.blob = new Uint8Array([n, 255])),
  (doc, n) => doc.spec.hosts.push(`host ${n}`),
  (doc, n) => (doc.stage = n % 2 ? "Live" : "Draft"),
];

// Lets three copies of a document make the edits, and merge now and then.
function edit(file, edits) {
  const copies = [0, 1, 2].map(() => Automerge.load(file));
  for (const [at, kind, n] of edits) {
    const other = copies[(at + 1) % 3];
    copies[at] = EDITS[kind] ? Automerge.change(copies[at], (doc) => void EDITS[kind](doc, n)) : Automerge.merge(copies[at], other);
  }
  return copies.reduce((all, one) => Automerge.merge(all, one));
}

createInterface({ input: process.stdin }).on("line", (line) => {
  const { file, edits, from } = JSON.parse(line);
  const doc = from ? Automerge.from(from) : edit(new Uint8Array(file), edits);
  console.log(JSON.stringify({ value: tagged(doc), file: [...Automerge.save(doc)] }));
});
