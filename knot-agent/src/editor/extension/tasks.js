// The tasks of the commands `code` and `knot-browser`; `Task` in `editor/windows.rs` defines them.

const { execFile } = require("node:child_process");
const fs = require("node:fs");
const { basename, dirname, join } = require("node:path");
const vscode = require("vscode");

const { commands, window, workspace, Uri } = vscode;

/** How often to look at the tabs, in milliseconds. */
const POLL_INTERVAL = 100;
/** How long the tab of a merge may take to appear, in milliseconds. */
const TAB_LIMIT = 20_000;
/** Maximum number of offered pages that wait for the user. */
const MAX_OFFERS = 16;
/** The hosts with which a program in the space means the space. */
const OWN_HOST = /^(localhost|0\.0\.0\.0|127(\.\d+){3}|\[::1?\])$/;
/** How a sign-in page names the program that waits for its answer. */
const NAMES_OWN_HOST = /localhost|127\.0\.0\.1|\[::1\]|%3A%3A1%5D/;

let offers = 0;

/**
 * Each returns the command's output, if it has one.
 * @type {Record<string, (details: any, portAddress: (port: number) => Promise<string>) => Promise<string | void>>}
 */
exports.tasks = {
  async open({ places, wait }) {
    for (const place of places) await open(place);
    const paths = places.map((/** @type {{path: string}} */ { path }) => path);
    if (wait) await until(() => !hasTab((input) => paths.includes(input.uri?.path)));
  },
  async diff({ old, new: changed, wait }) {
    const title = `${basename(old)} ↔ ${basename(changed)}`;
    await commands.executeCommand("vscode.diff", existing(old), existing(changed), title, { preview: false });
    if (wait) await until(() => !hasTab((input) => input.original?.path === old && input.modified?.path === changed));
  },
  async merge({ inputs, base, result, wait }) {
    const [input1, input2] = inputs.map((/** @type {string} */ path) => ({ uri: existing(path), title: basename(path) }));
    // VS Code has no public command for this. It returns before the tab exists.
    await commands.executeCommand("_open.mergeEditor", { input1, input2, base: existing(base), output: existing(result) });
    const isOpen = () => hasTab((input) => input.result?.path === result);
    if (!(await until(isOpen, TAB_LIMIT))) throw new Error("the editor shows no merge: resolve the conflict in the file");
    if (wait) await until(() => !isOpen());
  },
  async list_extensions({ with_versions: showVersions }) {
    const text = await commands.executeCommand("_remoteCLI.manageExtensions", { list: { showVersions } });
    // Scripts read the list, so it must lack the heading.
    return String(text).split("\n").filter((line) => /^\S+$/.test(line)).join("\n");
  },
  async change_extensions({ install, uninstall }) {
    for (const one of install) {
      await commands.executeCommand("workbench.extensions.installExtension", one.startsWith("/") ? existing(one) : one);
    }
    for (const one of uninstall) await commands.executeCommand("workbench.extensions.uninstallExtension", one);
  },
  async browse({ url }, portAddress) {
    const page = new URL(url);
    if (!["http:", "https:"].includes(page.protocol)) throw new Error("invalid address: expected http or https");
    if (offers >= MAX_OFFERS) throw new Error("too many pages wait in the editor: clear its notifications");
    offers += 1;
    // The program continues while the user decides.
    offer(page, portAddress).catch(showError).finally(() => (offers -= 1));
  },
};

/** @param {{path: string, position: [number, number] | null}} place */
async function open({ path, position }) {
  const [uri, file] = [Uri.file(path), fs.statSync(path, { throwIfNoEntry: false })];
  if (!file?.isDirectory()) {
    const at = position && new vscode.Position(position[0] - 1, position[1] - 1);
    const selection = at ? new vscode.Range(at, at) : undefined;
    await commands.executeCommand("vscode.open", file ? uri : uri.with({ scheme: "untitled" }), { preview: false, selection });
  } else if (path !== workspace.workspaceFolders?.[0]?.uri.fsPath) {
    await commands.executeCommand("vscode.openFolder", uri, { forceNewWindow: true });
  }
}

/**
 * @param {URL} page
 * @param {(port: number) => Promise<string>} portAddress
 */
async function offer(page, portAddress) {
  const port = OWN_HOST.test(page.hostname) && Number(page.port || (page.protocol === "https:" ? 443 : 80));
  const text = `A program asks you to open ${port ? `port ${port} of the space` : page.host}.`;
  if (!(await window.showInformationMessage(plain(text), "Open page"))) return;
  const address = port ? (await portAddress(port)).replace(/\/$/, "") + page.pathname + page.search + page.hash : page.href;
  // As a `Uri`, the query would be encoded differently.
  const isOpened = await vscode.env.openExternal(/** @type {any} */ (address));
  if (isOpened && !port && NAMES_OWN_HOST.test(page.search)) await finishSignIn();
}

/** Asks for the address at which a sign-in has ended, and passes it to the program that waits for it. */
async function finishSignIn() {
  const address = await window.showInputBox({
    title: "Finish the sign-in",
    prompt: "If your browser fails to load localhost, paste that address. Programs in this space can read it.",
    placeHolder: "http://localhost:…",
    ignoreFocusOut: true,
  });
  if (!address) return;
  execFile(join(dirname(process.env.KNOT_SOCKET ?? ""), "knot-browser"), ["--deliver", address], (error, output, why) => {
    if (error) showError(new Error(why.trim() || "cannot run knot-browser: restart the space"));
    else window.showInformationMessage(plain(output.trim()));
  });
}

/** @param {Error} error */
function showError(error) {
  window.showErrorMessage(plain(error.message));
}

/** @param {string} path */
function existing(path) {
  if (!fs.existsSync(path)) throw new Error(`cannot open ${path}: it does not exist`);
  return Uri.file(path);
}

/** @param {(input: any) => boolean} matches */
function hasTab(matches) {
  return window.tabGroups.all.some((group) => group.tabs.some(({ input }) => input && matches(input)));
}

/**
 * Returns whether the condition became true in time.
 * @param {() => boolean} condition
 */
async function until(condition, limit = Infinity) {
  for (let waited = 0; !condition(); waited += POLL_INTERVAL) {
    if (waited >= limit) return false;
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL));
  }
  return true;
}

/**
 * Keeps a notification from showing a part of a text as a link, which could run a command.
 * @param {string} text
 */
function plain(text) {
  return text.replaceAll("](", "] (");
}

Object.assign(exports, { finishSignIn, hasTab, plain, showError });
