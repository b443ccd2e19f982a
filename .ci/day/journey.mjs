// A plain user has only Chromium. She opens a pull request of a private repository, forgets the token and supplies it, runs Vite,
// shares its port with a colleague, and pushes. `.ci/release journey` installs what it needs.
//
//   .ci/docker-28 run node .ci/day/journey.mjs BINARIES PICTURES
//
// BINARIES is the directory of knot and knot-server. PICTURES gets each page on the way: light, dark and on a phone.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import fs from "node:fs";

import { click, launch, open, photograph, point, press, run, see } from "./browser.mjs";
import { askGitea, home, install, kill, KNOT, MODULES, prepare, sh, startGitea, until } from "./machine.mjs";

/** @import { Page } from "./browser.mjs" */

const pictures = process.argv[3];
assert(pictures, "a directory for the pictures is missing: expected `journey.mjs BINARIES PICTURES`");
let taken = 0;

/** @typedef {{editor: Page, space: Page, colleague: Page, address: string, token: string}} Scene */

/** @param {Scene} scene */
async function forgetToken({ editor: page, address }) {
  await page.emulateTimezone("Asia/Tokyo");
  await join(page, "anna");
  await picture(page, "first-page");
  await page.type("#repo", address);
  await click(page, "Open…");
  await see(page, "#clones", "refs/pull/1/head");
  await see(page, ".help", "Allow secrets");
  assert(await (await see(page, "button", "Create and open editor")).isIntersectingViewport({ threshold: 0.9 }), "the button is in view");
  await picture(page, "new-space");
  await click(page, "Create and open editor");
  await see(page, "#space .status", "Set-up failed");
  const banner = await see(page, "#failed-clone");
  await see(page, "#repository dl", "Opened ref refs/pull/1/head");
  await picture(page, "failed-clone");
  assert.doesNotMatch(await banner.evaluate((it) => it.textContent), /knot (space|secret) /);
}

/** The page opens the editor by itself. @param {Scene} scene */
async function supplyToken({ editor, token }) {
  await editor.type("#clone-token", token);
  await click(editor, "Try again", "#clone-with-token button");
  await see(editor, ".view-line", "# Mosaic");
  await see(editor, ".statusbar-item", "fix/title");
  assert.equal((await editor.$$(".editor-group-container .tab")).length, 1, "only the README is open");
}

/** @param {Scene} scene */
async function runVite({ editor }) {
  await press(editor, "Control", "`");
  await run(editor, "date +%z");
  await see(editor, ".xterm-rows", "+0900");
  await run(editor, "vite");
  await see(editor, ".notification-toast", "5173");
  await picture(editor, "editor");
}

/** @param {Scene} scene */
async function share({ space, colleague }) {
  await space.goto(KNOT);
  await see(space, "#spaces", "Running");
  await picture(space, "spaces");
  await click(space, "mosaic", "#spaces .name a");
  const url = await (await see(space, "#port-5173 a")).evaluate((link) => `${link.getAttribute("href")}`);
  await picture(space, "overview");
  assert.doesNotMatch(await space.$eval("#notices", (all) => all.textContent), /was reset/, "she has changed nothing");
  await join(colleague, "bert");
  await colleague.goto(url);
  await see(colleague, "small", "Status 404");
  await picture(colleague, "not-shared");

  await click(space, "Share…", "#port-5173 button");
  await space.select("#access-5173", "signed-in");
  await picture(space, "share");
  await click(space, "Save access", "#port-5173 button");
  await see(space, "#port-5173 .access", "Everyone signed in");
  await colleague.goto(url);
  await see(colleague, "h1", "Mosaic for review");
  await see(colleague, `main > :nth-child(${MODULES})`);
  await picture(colleague, "app");
}

/** She has overlooked the advice of both pages, so git must repeat it. @param {Scene} scene */
async function pushTooEarly({ editor }) {
  await point(editor, ".panel .codicon-plus");
  await see(editor, ".terminal-tabs-entry");
  await run(editor, "echo Reviewed. >>README.md && git commit -qam 'Note the review' && git push");
  await see(editor, ".xterm-rows", "Allow secrets");
  await picture(editor, "refused-push");
  // git now asks for a name and a password, in the editor or in its terminal.
  await until("the end of git", async () => {
    await press(editor, "Enter");
    return editor.$eval(".terminal-wrapper.active .xterm-rows", (rows) => rows.textContent.includes("fatal:"));
  });
}

/** @param {Scene} scene */
async function allowAndPush({ editor, space }) {
  await see(space, "#work", "1 unpushed commit");
  await see(space, "#consent", "before you push");
  await picture(space, "unpushed");
  await click(space, "Allow secrets", "#consent button");
  await space.waitForSelector("#consent", { hidden: true });
  await run(editor, "git push");
  await until("the commit in the pull request", async () => JSON.stringify(await askGitea("repos/anna/mosaic/pulls/1/commits")).includes("Note the review"));
  await see(space, "#work", "all is committed and pushed");
  await picture(space, "pushed");
}

/** The admin invites a user, who chooses a password. @param {Page} page @param {string} name */
async function join(page, name) {
  await page.bringToFront();
  await page.goto(JSON.parse(await sh(`knot user create ${name} --json`)).url);
  if (!taken) await picture(page, "invitation");
  const password = randomUUID();
  await page.type("#password", password);
  await page.type("#repeated", `${password}\n`);
  await see(page, "#open-repository button");
}

/** @param {Page} page @param {string} name */
function picture(page, name) {
  return photograph(page, `${pictures}/${String(++taken).padStart(2, "0")}-${name}`);
}

/** @type {Record<string, Page>} */
const tabs = {};
let browser;
try {
  fs.mkdirSync(pictures, { recursive: true });
  await prepare();
  const [pull] = await Promise.all([startGitea(), install()]);
  browser = await launch("chromium");
  const [editor, space] = [await open(browser, "about:blank"), await open(browser, "about:blank")];
  const colleague = await open(await browser.createBrowserContext(), "about:blank");
  Object.assign(tabs, { editor, space, colleague });
  for (const step of [forgetToken, supplyToken, runVite, share, pushTooEarly, allowAndPush]) {
    await step({ editor, space, colleague, ...pull });
    console.log(`${step.name} passed after ${Math.round(process.uptime())} s`);
  }
} catch (error) {
  console.error(`${home} has the logs, and a picture of each tab`);
  for (const [name, tab] of Object.entries(tabs)) {
    await tab.bringToFront().then(() => tab.screenshot({ path: `${home}/${name}.png` })).catch(console.error);
  }
  throw error;
} finally {
  await kill();
  await browser?.close();
}
fs.rmSync(home, { recursive: true });
