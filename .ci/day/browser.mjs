// What a user does in a browser, and in the editor there.

import { createRequire } from "node:module";

import { authority, env, home, PATIENCE_MS, sh, until } from "./machine.mjs";

/** @import * as Puppeteer from "../../target/tools/day/node_modules/puppeteer-core" */
/** @typedef {Puppeteer.Page} Page */
/** @type {typeof Puppeteer} */
const puppeteer = createRequire(import.meta.url)("../../target/tools/day/node_modules/puppeteer-core");

/** Starts a browser that trusts Caddy's CA. Puppeteer turns off its updates and telemetry. @param {string} program */
export async function launch(program) {
  const firefox = program.startsWith("firefox");
  const store = firefox ? `${home}/${program}` : `${home}/.pki/nssdb`;
  await sh(`mkdir -p ${store} && certutil -A -d sql:${store} -n caddy -t C,, -i ${authority}`);
  return puppeteer.launch({
    browser: firefox ? "firefox" : "chrome",
    executablePath: await sh(`command -v ${program}`),
    args: firefox ? [] : ["--no-sandbox", "--disable-component-update", "--disable-gpu", "--disable-lcd-text"],
    userDataDir: `${home}/${program}`,
    defaultViewport: { width: 1280, height: 720 },
    timeout: PATIENCE_MS,
    protocolTimeout: PATIENCE_MS,
    env,
  });
}

/** @param {Puppeteer.Browser | Puppeteer.BrowserContext} browser @param {string} url */
export async function open(browser, url) {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(url);
  return page;
}

/** Waits for a visible element that contains the text. @param {Page} page @param {string} selector */
export async function see(page, selector, text = "") {
  await page.bringToFront();
  /** @type {(selector: string, text: string) => Element | undefined} */
  const find = (selector, text) =>
    [...document.querySelectorAll(selector)].find((it) => it.checkVisibility() && it.textContent.replace(/\s+/g, " ").includes(text));
  const found = await until(`"${text}" in ${selector}`, async () => (await page.evaluateHandle(find, selector, text)).asElement());
  return /** @type {Puppeteer.ElementHandle} */ (found);
}

/** @param {Page} page @param {string} text */
export async function click(page, text, selector = "a, button") {
  await (await see(page, selector, text)).evaluate((it) => /** @type {HTMLElement} */ (it).click());
}

/** Clicks with the mouse. The editor may replace the element just before. @param {Page} page @param {string} selector */
export async function point(page, selector, text = "") {
  await until(`a click on ${selector}`, async () => (await see(page, selector, text)).click().then(() => true));
}

/** Presses the keys together. @param {Page} page @param {Puppeteer.KeyInput[]} keys */
export async function press(page, ...keys) {
  for (const key of keys) await page.keyboard.down(key);
  for (const key of keys.reverse()) await page.keyboard.up(key);
}

/** Types a line into the editor's terminal. @param {Page} page @param {string} line */
export async function run(page, line) {
  await point(page, ".terminal-wrapper.active .xterm-screen", "mosaic#");
  await page.keyboard.type(`${line}\n`);
}

/** Saves STEM-phone.png, STEM-dark.png and STEM-light.png. The page keeps its state. @param {Page} page @param {string} stem */
export async function photograph(page, stem) {
  await page.bringToFront();
  const desk = page.viewport();
  // With `isMobile` or `hasTouch`, Puppeteer would reload the page.
  const session = await page.createCDPSession();
  for (const look of ["phone", "dark", "light"]) {
    await session.send("Emulation.setTouchEmulationEnabled", { enabled: look === "phone" });
    await page.setViewport(look === "phone" ? { width: 390, height: 844 } : desk);
    await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: look === "dark" ? "dark" : "light" }]);
    // The editor loads its theme only now.
    if (await page.$(".monaco-workbench")) await see(page, `.monaco-workbench.${look === "dark" ? "vs-dark" : "vs"}`);
    await page.evaluate(async () => {
      await new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)));
      for (const one of document.getAnimations()) if (one instanceof CSSTransition) one.finish();
    });
    await page.screenshot({ path: `${stem}-${look}.png`, fullPage: true });
  }
  await session.detach();
}
