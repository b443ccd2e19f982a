// knot's extension. It exchanges lines of JSON with the agent; `inside/messages.rs` defines them.

const fs = require("node:fs");
const net = require("node:net");
const readline = require("node:readline");
const vscode = require("vscode");
const { finishSignIn, hasTab, plain, showError, tasks } = require("./tasks.js");

const { commands, window, workspace, Uri } = vscode;

/** @typedef {{port: number, program: string}} Port */
/** @typedef {{id: string, left: string, cause: string, may_postpone: boolean}} Warning */
/** @typedef {{name: string, ports: Port[], problems: string[], warning: Warning | null}} State */

/** How often to report that the user works, in milliseconds. */
const WORK_INTERVAL = 5_000;
/** How long the browser may take to answer, in milliseconds. */
const BROWSER_LIMIT = 20_000;
/** Linux picks ports from here on for programs that ask for any, such as debuggers and tests. */
const FIRST_EPHEMERAL_PORT = 32_768;
/** A confined space may not postpone its own stop. Its owner can, on its page. */
const IS_CONFINED = Boolean(process.env.KNOT_CONFINED);
const POSTPONE = IS_CONFINED ? "Postpone on the space's page" : "Postpone";

/** @type {State | undefined} */
let state;
/** @type {Promise<boolean> | undefined} */
let roundTrip;

/** @param {import("vscode").ExtensionContext} context */
exports.activate = (context) => {
  const home = window.createStatusBarItem("page", vscode.StatusBarAlignment.Left, 1e6);
  Object.assign(home, { command: "knot.page", tooltip: "Open the space's page" });
  const stop = window.createStatusBarItem("stop", vscode.StatusBarAlignment.Left, 1e6 - 1);
  stop.backgroundColor = new vscode.ThemeColor("statusBarItem.warningBackground");
  /** @type {import("vscode").OutputChannel | undefined} */
  let output;

  const agent = connect("window", async (event) => {
    if (event.state) {
      announce(event.state, state);
      state = event.state;
      showStatus(event.state, home, stop);
    } else if (event.order) {
      const outcome = await carryOut(event.order.task).then((text) => ({ Ok: text ?? "" }), (cause) => ({ Err: String(cause.message) }));
      send(agent, { done: { id: event.order.id, outcome } });
    } else {
      if (!output) (output = window.createOutputChannel("postAttachCommand")).show(true);
      output.append(event.output);
    }
  });
  // `active` follows keys and clicks in the whole window. It keeps its last value if the browser disappears.
  // Each key or click counts as use of the space for about a minute.
  const report = async () => {
    if (window.state.active && !roundTrip && (await hasBrowser())) send(agent, { work: { has_focus: window.state.focused } });
  };
  const timer = setInterval(report, WORK_INTERVAL);
  context.subscriptions.push(
    { dispose: () => clearInterval(timer) },
    { dispose: () => agent.destroy() },
    window.onDidChangeWindowState(report),
    commands.registerCommand("knot.page", () => browse(null)),
    commands.registerCommand("knot.port", pickPort),
    commands.registerCommand("knot.postpone", postpone),
    commands.registerCommand("knot.signIn", finishSignIn),
  );
  // VS Code gives its terminals a `BROWSER` of its own, which cannot finish a sign-in.
  const browser = process.env.KNOT_EDITOR_BROWSER;
  if (browser) context.environmentVariableCollection.replace("BROWSER", browser);
  else context.environmentVariableCollection.delete("BROWSER");
  return greet(context.workspaceState);
};

/**
 * Shows the README in the first window, in place of the welcome page and the chat.
 * @param {import("vscode").Memento} memory
 */
async function greet(memory) {
  if (memory.get("greeted")) return;
  await memory.update("greeted", true);
  await commands.executeCommand("workbench.action.closeAuxiliaryBar");
  const folder = workspace.workspaceFolders?.[0]?.uri;
  if (!folder) return;
  const names = await fs.promises.readdir(folder.fsPath).catch(() => []);
  const name = names.find((one) => /^readme\.md$/i.test(one)) ?? names.find((one) => /^readme(\.\w+)?$/i.test(one));
  if (!name || hasTab(() => true)) return;
  await commands.executeCommand("vscode.open", Uri.joinPath(folder, name), { preview: false });
}

/**
 * Notifies the user of all that is new.
 * @param {State} now
 * @param {State | undefined} before
 */
function announce({ name, ports, problems, warning }, before) {
  if (warning && warning.id !== before?.warning?.id) {
    const text = `${name} stops in ${warning.left}, because ${warning.cause}. Save your work.`;
    // Only an error with a button stays on the screen.
    window.showErrorMessage(text, warning.may_postpone ? POSTPONE : "Close").then((choice) => choice === POSTPONE && postpone());
  }
  for (const problem of problems.filter((one) => !before?.problems.includes(one))) {
    window.showWarningMessage(plain(problem), "Open the space's page").then((choice) => choice && browse(null));
  }
  for (const { port, program } of ports) {
    if (port >= FIRST_EPHEMERAL_PORT || before?.ports.some((old) => old.port === port)) continue;
    const text = plain(`${program || "A program"} listens on port ${port}.`);
    window.showInformationMessage(text, "Open in browser").then((choice) => choice && browse(port));
  }
}

/**
 * @param {State} now
 * @param {import("vscode").StatusBarItem} home
 * @param {import("vscode").StatusBarItem} stop
 */
function showStatus({ name, warning }, home, stop) {
  home.text = `$(home) knot: ${name}`;
  home.show();
  if (!warning) return stop.hide();
  stop.text = `$(clock) Stops in ${warning.left}`;
  stop.command = warning.may_postpone ? "knot.postpone" : undefined;
  stop.tooltip = warning.may_postpone ? "Postpone the stop" : undefined;
  stop.show();
}

function postpone() {
  if (IS_CONFINED) browse(null);
  else ask({ postpone: { minutes: null } }).then((text) => window.showInformationMessage(plain(text)), showError);
}

/** @param {number | null} port `null` for the space's page. */
function browse(port) {
  ask({ address: { port } }).then((url) => vscode.env.openExternal(Uri.parse(url)), showError);
}

async function pickPort() {
  const items = (state?.ports ?? []).map(({ port, program }) => ({ label: String(port), description: program }));
  const item = await window.showQuickPick(items, { placeHolder: items.length ? "Port to open" : "No program listens on a port" });
  if (item) browse(Number(item.label));
}

/**
 * Carries out the task of a command, and returns its output.
 * @param {object} task
 */
async function carryOut(task) {
  if (!(await hasBrowser())) throw new Error("the editor's window does not answer: reload it, and try again");
  const [[kind, details]] = Object.entries(task);
  return tasks[kind](details, (port) => ask({ address: { port } }));
}

/**
 * Returns whether the browser answers. This process outlives a lost connection by hours.
 * @returns {Promise<boolean>}
 */
function hasBrowser() {
  roundTrip ??= Promise.allSettled([commands.executeCommand("setContext", "knot.connected", true)]).then(() => {
    roundTrip = undefined;
    return true;
  });
  return Promise.race([roundTrip, new Promise((resolve) => setTimeout(resolve, BROWSER_LIMIT, false))]);
}

/**
 * @param {object} request
 * @returns {Promise<string>}
 */
function ask(request) {
  return new Promise((succeed, fail) => connect(request, (reply) => ("Ok" in reply ? succeed(reply.Ok) : fail(new Error(reply.Err)))));
}

/**
 * @param {object | string} request
 * @param {(message: any) => void} receive
 */
function connect(request, receive) {
  const socket = net.connect({ path: process.env.KNOT_SOCKET || "/dev/null" });
  const lines = readline.createInterface({ input: socket });
  lines.on("line", (line) => receive(JSON.parse(line)));
  lines.on("error", (error) => window.showErrorMessage(`Cannot reach knot's agent: ${error.message}. Restart the space.`));
  send(socket, request);
  return socket;
}

/**
 * @param {import("node:net").Socket} socket
 * @param {object | string} message
 */
function send(socket, message) {
  if (socket.writable) socket.write(`${JSON.stringify(message)}\n`);
}
