// Gives unsaved text to `page/state.js`, and restores it in the next window. This extension runs in the browser, so it
// works while the space cannot be reached.

const vscode = require("vscode");

const { commands, window, workspace, Range, TabInputText, TabInputTextDiff, Uri } = vscode;

/** @typedef {{uri: string, text: string, language: string, bases: number[]}} Unsaved */

/** How many versions of each file to remember. A save may reach the file although its confirmation is lost. */
const MAX_BASES = 8;

/**
 * The checksums of the latest versions that this window has read from each file, or has sent to it.
 * @type {WeakMap<import("vscode").TextDocument, number[]>}
 */
const bases = new WeakMap();

/** @param {import("vscode").ExtensionContext} context */
exports.activate = (context) => {
  const rememberIfSaved = (document) => document.isDirty || remember(document);
  workspace.textDocuments.forEach(rememberIfSaved);
  context.subscriptions.push(
    workspace.onDidOpenTextDocument(rememberIfSaved),
    workspace.onDidChangeTextDocument(({ document }) => rememberIfSaved(document)),
    workspace.onWillSaveTextDocument(({ document }) => remember(document)),
  );
  serve().catch((error) => console.warn(`knot cannot keep unsaved text in this window: ${error.message}`));
};

async function serve() {
  const arrived = await commands.executeCommand("knot.texts.arrived");
  // Documents without a file come first, or a new tab could take the name of one.
  const hasFile = ({ uri }) => Number(!uri.startsWith("untitled:"));
  for (const unsaved of arrived.sort((a, b) => hasFile(a) - hasFile(b))) await restore(unsaved);
  await commands.executeCommand("knot.texts.restored");
  for (;;) {
    await commands.executeCommand("knot.texts.wanted");
    await commands.executeCommand("knot.texts.unsaved", collect());
  }
}

/** @returns {{texts: Unsaved[], isComplete: boolean}} Notebooks and other special editors have no plain text. */
function collect() {
  const documents = workspace.textDocuments.filter(({ isDirty, uri }) => isDirty && uri.scheme !== "vscode-notebook-cell");
  const tabs = window.tabGroups.all.flatMap((group) => group.tabs);
  return {
    texts: documents.map((one) => ({ uri: String(one.uri), text: one.getText(), language: one.languageId, bases: bases.get(one) ?? [] })),
    isComplete: tabs.every(({ isDirty, input }) => !isDirty || input instanceof TabInputText || input instanceof TabInputTextDiff),
  };
}

/**
 * Puts a text into its document. If another program has changed the file since, the text gets a document of its own.
 * @param {Unsaved} unsaved
 */
async function restore({ uri, text, language, bases }) {
  const address = Uri.parse(uri);
  const document = await workspace.openTextDocument(address).then(null, () => null);
  if (document?.getText() === text) return;
  // VS Code itself compares a document with its file, if it has restored that from a backup.
  if (document && (document.isDirty || document.isUntitled || bases.includes(checksum(document.getText())))) {
    const edit = new vscode.WorkspaceEdit();
    edit.replace(address, new Range(0, 0, document.lineCount, 0), text);
    if (await workspace.applyEdit(edit)) return;
  }
  await window.showTextDocument(await workspace.openTextDocument({ language, content: text }), { preview: false });
  const name = address.path.split("/").at(-1).replaceAll("](", "] (");
  window.showWarningMessage(`${name} has changed in the space. Your unsaved version of it is in a new tab.`);
}

/** @param {import("vscode").TextDocument} document */
function remember(document) {
  // Other documents, such as logs, change often and are never saved.
  if (document.uri.scheme !== "vscode-remote") return;
  const sum = checksum(document.getText());
  bases.set(document, [...(bases.get(document) ?? []).filter((old) => old !== sum), sum].slice(-MAX_BASES));
}

/** @param {string} text */
function checksum(text) {
  let sum = 0x811c9dc5;
  for (let n = 0; n < text.length; n++) sum = Math.imul(sum ^ text.charCodeAt(n), 0x01000193);
  return sum;
}
