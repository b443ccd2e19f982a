// Measures the web interface in Chromium, against three servers: sizes, first paint, layout shift, the delay of live
// updates, and a list of 10,000 spaces.
//
//   npm install --no-save --prefix target/pages playwright-core
//   node benches/pages.mjs target/release/knot-server

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";

import { chromium } from "../target/pages/node_modules/playwright-core/index.mjs";

const FEW = 62;
const MANY = 10_000;
const VISITS = 5;
const ROUNDS = 30;
const MAX_PARALLEL = 32;
// Long enough for a page to load everything that it will, in milliseconds.
const SETTLE = 1_500;

const directory = mkdtempSync(`${tmpdir()}/knot-pages-`);
const dev = spawn(process.argv[2], ["dev", "--json", "--servers", "3", "--data", directory], { stdio: ["ignore", "pipe", "inherit"] });
const { servers, admin } = JSON.parse((await once(createInterface(dev.stdout), "line"))[0]);
// The browser uses one server, and all changes go through another.
const [shown, changed] = servers.map(({ http }) => http);
const browser = await chromium.launch({ executablePath: execFileSync("which", ["chromium"], { encoding: "utf8" }).trim() });

async function api(method, path, body) {
  const headers = { authorization: `Bearer ${admin.token}`, "content-type": "application/json" };
  const response = await fetch(`${changed}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

async function create(from, to) {
  const work = async () => {
    while (from < to) await api("POST", "/spaces", { name: `many-${from++}`, template: "shell" });
  };
  await Promise.all(Array.from({ length: MAX_PARALLEL }, work));
}

function report(label, values, unit, digits = 0) {
  values.sort((a, b) => a - b);
  console.log(`${label}: median ${values[values.length >> 1].toFixed(digits)}, maximum ${values.at(-1).toFixed(digits)} ${unit}`);
}

// Opens a page in a new browser profile, whose cache is empty.
async function open(path) {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  await page.request.post(`${shown}/api/v1/sign-in`, { data: { user: "admin", password: admin.password } });
  const session = await page.context().newCDPSession(page);
  let bytes = 0;
  session.on("Network.loadingFinished", ({ encodedDataLength }) => (bytes += encodedDataLength));
  await session.send("Network.enable");
  await page.goto(shown + path);
  await pause(SETTLE);
  return { page, session, bytes };
}

async function firstVisit(label, path) {
  const visits = [];
  while (visits.length < VISITS) {
    const { page, bytes } = await open(path);
    const figures = await page.evaluate(() => {
      const shifts = new PerformanceObserver(() => {});
      shifts.observe({ type: "layout-shift", buffered: true });
      return {
        bodies: performance.getEntries().reduce((sum, entry) => sum + (entry.encodedBodySize ?? 0), 0),
        paint: performance.getEntriesByName("first-contentful-paint")[0].startTime,
        shift: shifts.takeRecords().reduce((sum, { value }) => sum + value, 0),
      };
    });
    visits.push({ bytes, ...figures });
    await page.close();
  }
  report(`${label}, compressed`, visits.map(({ bodies }) => bodies / 1000), "kB");
  report("  with headers", visits.map(({ bytes }) => bytes / 1000), "kB");
  report("  first paint", visits.map(({ paint }) => paint), "ms");
  report("  layout shift", visits.map(({ shift }) => shift), "", 4);
}

// Reports how long it takes from `act(name)` until the first row of the list has that name.
async function timeUntilShown(label, page, nameOf, act) {
  const times = [];
  while (times.length < ROUNDS) {
    const name = nameOf(times.length);
    await page.evaluate((name) => {
      globalThis.seen = new Promise((resolve) => {
        document.addEventListener("renewed", () => document.querySelector("#spaces tr")?.dataset.name === name && resolve(Date.now()));
      });
    }, name);
    await pause(400);
    const began = Date.now();
    await act(name);
    times.push((await page.evaluate(() => seen)) - began);
  }
  report(label, times, "ms");
}

async function list(count, first) {
  await firstVisit(`List of ${count} spaces`, "/");
  const { page, session } = await open("/?sort=name");
  const rename = (name) => api("PATCH", `/spaces/${first}`, { name });
  await timeUntilShown("  a change through another server", page, (n) => `a-${count}-${n}`, rename);
  await page.focus("#filter");
  const type = (name) => page.evaluate((name) => (filter.select(), document.execCommand("insertText", false, name)), name);
  await timeUntilShown("  filtering", page, (n) => `many-${n + 10}`, type);
  await session.send("HeapProfiler.collectGarbage");
  const { usedSize, embedderHeapUsedSize } = await session.send("Runtime.getHeapUsage");
  console.log(`  memory of scripts and elements: ${((usedSize + embedderHeapUsedSize) / 1e6).toFixed(1)} MB`);
  await page.close();
}

try {
  await pause(SETTLE);
  const { id } = await api("POST", "/spaces", { name: "a", template: "shell", start: true });
  await create(1, FEW);
  await list(FEW, id);
  await firstVisit("Page of a space", `/spaces/${id}`);
  await firstVisit("Terminal", `/spaces/${id}/terminal`);
  await create(FEW, MANY);
  await pause(10 * SETTLE);
  await list(MANY, id);
} finally {
  await browser.close();
  dev.kill("SIGINT");
  await once(dev, "exit");
  rmSync(directory, { recursive: true });
}
