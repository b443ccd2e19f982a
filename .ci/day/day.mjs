// A user's first day, from a repository's address to an idle space and a lost server. `.ci/release day` installs what it needs.
//
//   .ci/docker-28 run node .ci/day/day.mjs BINARIES [chromium|firefox-esr] [PICTURES]
//
// BINARIES is the directory of knot and knot-server. With docs/src/images as PICTURES, the script renews the manual's pictures.

import assert from "node:assert/strict";
import fs from "node:fs";

import { click, launch, open, point, press, run, see } from "./browser.mjs";
import { addServer, home, install, kill, KNOT, MODULES, prepare, REPOSITORY, setLimit, sh, until } from "./machine.mjs";

/** @import { Page } from "./browser.mjs" */

const [program = "chromium", pictures] = process.argv.slice(3);
let password = "";

/** @param {Page} page */
async function openRepository(page) {
  await signIn(page, KNOT);
  await (await see(page, "input[name=repo]")).type(REPOSITORY);
  await click(page, "Open…");
  const create = await see(page, "button", "Create and open editor");
  await until("the button in view", () => create.isIntersectingViewport({ threshold: 0.9 }));
  await picture(page, "repository");
  await click(page, "Create and open editor");
  await see(page, ".view-line", "# Mosaic");
  await see(page, ".statusbar-item", "mosaic");
}

/** @param {Page} editor */
async function reloadTwoTabs(editor) {
  await press(editor, "Control", "`");
  await run(editor, "vite");
  await see(editor, ".notification-toast", "5173");
  await picture(editor, "first-window");
  const space = await open(editor.browser(), `${KNOT}/spaces/mosaic`);
  const url = await (await see(space, "a[href*='5173--']")).evaluate((link) => `${link.getAttribute("href")}`);
  const tabs = [await open(editor.browser(), url), await open(editor.browser(), url)];
  for (const tab of tabs) await see(tab, `main > :nth-child(${MODULES})`);

  await sh("knot space exec mosaic -- code main.js");
  await point(editor, ".view-line", "const title");
  for (const key of /** @type {const} */ (["End", "ArrowLeft", "ArrowLeft"])) await press(editor, key);
  await editor.keyboard.type(" in a space");
  await press(editor, "Control", "s");
  for (const tab of tabs) await see(tab, "h1", "Mosaic in a space");
  await pictureOfBoth(editor, tabs[0]);
  await see(space, "main", "1 uncommitted file");
  await picture(space, "space");
  await space.close();
}

/** @param {Page} editor */
async function stopAtBreakpoint(editor) {
  const space = await open(editor.browser(), `${KNOT}/spaces/mosaic`);
  await point(editor, ".panel .codicon-plus");
  await see(editor, ".terminal-tabs-entry");
  await run(editor, "code count.js && node --inspect-brk count.js");
  await see(space, "main", "9229");
  await point(editor, ".view-line", "console.log");
  await press(editor, "F9");
  await see(editor, ".codicon-debug-breakpoint");
  await press(editor, "F5");
  await see(editor, ".debug-variables .value.number", "20");
  await press(editor, "F5");
  await point(editor, ".panel .action-label", "Terminal");
  await see(editor, ".xterm-rows", "400 tiles");
}

/** @param {Page} editor */
async function commit(editor) {
  await run(editor, "git commit --all");
  await point(editor, ".view-line", "Please enter the commit message");
  await press(editor, "Control", "Home");
  await editor.keyboard.type("Change the title");
  await press(editor, "Control", "s");
  await see(editor, ".tab.active:not(.dirty)", "COMMIT_EDITMSG");
  await point(editor, ".tab.active .codicon-close");
  await see(editor, ".xterm-rows", "1 file changed");
  assert.equal(await sh("knot space exec mosaic -- git log -1 --format=%s"), "Change the title");
}

/** @param {Page} editor */
async function postpone(editor) {
  const uptime = Number(await sh("knot space exec mosaic -- ps -o etimes= 1"));
  await setLimit(`max_uptime: ${Math.ceil(uptime / 60) + 8}m`);
  await see(editor, ".notification-toast a", "Postpone");
  const before = await nextStop();
  await click(editor, "Postpone", ".notification-toast a");
  await until("a later stop", async () => (await nextStop()) > before);
}

/** Vite still runs, and all tabs stay open. @param {Page} editor */
async function leaveIdle(editor) {
  await editor.bringToFront();
  await setLimit("idle_timeout: 1m");
  await until("the stop", async () => /State: +stopped.*stopped after 60 s without use/s.test(await sh("knot space show mosaic")));
}

/** @param {Page} page */
async function comeBack(page) {
  await setLimit("idle_timeout: 2h");
  await sh("knot space create try --template shell --start");
  page.on("dialog", (dialog) => dialog.accept()); // The editor may ask before it closes.
  await page.goto(KNOT);
  await picture(page, "spaces");
  await page.goto(`${KNOT}/spaces/mosaic`);
  await click(page, "Editor", "button#editor");
  await see(page, ".statusbar-item", "knot: mosaic");
}

/** @param {Page} page */
async function breakSetup(page) {
  await page.goto(KNOT);
  await sh(`knot space exec mosaic -- sed -i '1a "postCreateCommand": "exit 7", "waitFor": "postCreateCommand",' .devcontainer/devcontainer.json`);
  await assert.rejects(sh("knot space rebuild mosaic"), { code: 1 });
  await page.goto(`${KNOT}/spaces/mosaic?then=editor`);
  await see(page, ".problem", "postCreateCommand");
  await page.goto(await page.$eval("#editor", (link) => link.getAttribute("href") ?? ""));
  await see(page, ".notification-toast", "postCreateCommand");
}

/** As in the tour. @param {Page} page */
async function loseServer(page) {
  const list = await open(page.browser(), KNOT);
  await sh("knot space delete mosaic --yes; knot editor remove");
  const second = await addServer();
  await sh("knot space exec try -- sh -c 'echo unpushed >notes'; knot space stop try");
  await until("a copy", () => sh("knot backup now try; knot space show try | grep 'also on knot-2'"));
  await signIn(list, `${second}/spaces/try`);
  await kill(["knot-1"]);
  await see(list, "button", "Continue on knot-2");
  await picture(list, "lost-server");
}

/** @param {Page} page @param {string} url */
async function signIn(page, url) {
  await page.goto(url);
  await page.type("#name", "admin");
  await page.type("#password", `${password}\n`);
  await see(page, "nav", "Spaces");
}

async function nextStop() {
  return JSON.parse(await sh("knot space show mosaic --json")).next_stop.at;
}

/** @param {Page} page @param {string} name */
async function picture(page, name) {
  if (!pictures) return;
  await page.bringToFront();
  await until("the end of all transitions", () => page.evaluate(() => !document.getAnimations().some((one) => one instanceof CSSTransition)));
  await page.screenshot({ path: `${home}/${name}.png` });
  await sh(`pngquant --force --nofs --strip --output '${pictures}/${name}.png' ~/${name}.png`);
}

/** Shows two windows side by side. @param {Page} editor @param {Page} app */
async function pictureOfBoth(editor, app) {
  if (!pictures) return;
  // Hide the terminal's size, the messages and the side bar.
  await editor.bringToFront();
  await editor.addStyleTag({ content: ".terminal-resize-overlay { display: none }" });
  await press(editor, "Escape");
  await press(editor, "Control", "b");
  let html = "<body style='margin: 0; padding: 2px; display: flex; gap: 6px; background: #889'>";
  for (const page of [editor, app]) {
    const size = page.viewport();
    await page.bringToFront();
    await page.setViewport({ width: page === editor ? 800 : 470, height: 576 });
    if (page === editor) await until("the editor's new layout", () => editor.evaluate(fillsWindow));
    html += `<img src="data:image/png;base64,${await page.screenshot({ encoding: "base64" })}">`;
    await page.setViewport(size);
  }
  const both = await open(editor.browser(), "about:blank");
  await both.setViewport({ width: 1280, height: 580 });
  await both.setContent(html);
  await picture(both, "editor-and-app");
  await both.close();
}

/** Runs in the editor's page. Returns whether its parts have followed the window's size. */
function fillsWindow() {
  const [text, bar] = [".part.editor", ".part.statusbar"].map((part) => document.querySelector(part)?.getBoundingClientRect());
  return text && bar && Math.abs(text.right - innerWidth) < 2 && Math.abs(bar.bottom - innerHeight) < 2;
}

let browser, page;
try {
  await prepare();
  password = await install();
  browser = await launch(program);
  page = await open(browser, "about:blank");
  for (const step of [openRepository, reloadTwoTabs, stopAtBreakpoint, commit, postpone, leaveIdle, comeBack, breakSetup, loseServer]) {
    await step(page);
    console.log(`${program}: ${step.name} passed after ${Math.round(process.uptime())} s`);
  }
} catch (error) {
  console.error(`${home} has the logs and failure.png`);
  await sh("knot space stop try || true"); // A local space would outlive its server.
  await page?.bringToFront().catch(console.error);
  await page?.screenshot({ path: `${home}/failure.png` }).catch(console.error);
  throw error;
} finally {
  await kill();
  await browser?.close();
}
fs.rmSync(home, { recursive: true });
