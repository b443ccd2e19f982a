// Adds knot's scripts to the editor's page, and lets them set the options of VS Code.
//
// Node.js loads this file before each of code-server's two processes. The second one serves the page.

const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { pipeline } = require("node:stream/promises");
const zlib = require("node:zlib");

const CARRIER = "KNOT_EDITOR_PAGE";
const BUNDLE = "/out/vs/code/browser/workbench/workbench.js";
const BUNDLE_TAG = new RegExp(`<script type="module" src="([^"]*${BUNDLE})"></script>`);
/** Browsers keep the bundle for a year, so each version of the patch needs its own address. */
const PATCH_QUERY = "?knot=2";
const IS_ATTACHING = "one=>one.shellLaunchConfig.attachPersistentProcess&&!one.persistentProcessId";
/** Texts in the bundle, and their replacements. Each must work without the others. */
const PATCHES = [
  // This ends the options that code-server passes to VS Code.
  ["remoteAuthority:location.host", "remoteAuthority:location.host,...globalThis.knotOptions"],
  // The next window attaches only to the terminals in the list that `_saveState` has last sent to the space. That list
  // omits the terminals to which this window is still attaching, so send none until they are attached.
  [
    "_saveState(){if(this._isShuttingDown",
    `_saveState(){this.knotSave()}knotSave(){if(this._terminalGroupService.instances.some(${IS_ATTACHING})||this._isShuttingDown`,
  ],
  // `_saveState` waits for 500 ms without a change, and the connection may fail sooner. So list a new shell at once.
  ["onAnyInstanceProcessIdReady(()=>this._saveState())", "onAnyInstanceProcessIdReady(()=>{this._saveState();this.knotSave?.()})"],
];
const UNKNOWN_RELEASE = "knot cannot adapt this release of code-server, so its windows may not follow to another server";
const SCRIPTS = new Map(
  fs.readdirSync(__dirname).filter((name) => name.endsWith(".js")).map((name) => [`/_knot/page/${name}`, path.join(__dirname, name)]),
);

if (process.send && process.env[CARRIER]) {
  const { root, authorityFile } = JSON.parse(process.env[CARRIER]);
  delete process.env[CARRIER];
  const { emit } = http.Server.prototype;
  http.Server.prototype.emit = function (event, ...rest) {
    const [request, response] = rest;
    if (event === "request" && request.method === "GET") {
      if (SCRIPTS.has(request.url)) return send(response, "no-cache", script(SCRIPTS.get(request.url)));
      if (request.url.endsWith(BUNDLE + PATCH_QUERY)) return send(response, "private, max-age=31536000", bundle(root));
      if (request.url.split("?")[0] === "/") extendPage(request, response, authorityFile);
    }
    return emit.call(this, event, ...rest);
  };
}

function send(response, caching, parts) {
  response.writeHead(200, { "content-type": "text/javascript; charset=utf-8", "content-encoding": "gzip", "cache-control": caching });
  // A failure aborts the response, which the browser reports.
  pipeline(parts, zlib.createGzip(), response).catch(() => {});
  return true;
}

async function* script(file) {
  yield await fs.promises.readFile(file);
}

async function* bundle(root) {
  const bytes = await fs.promises.readFile(path.join(root, "lib/vscode", BUNDLE));
  const found = PATCHES.map(([text, code]) => ({ at: bytes.lastIndexOf(text), text, code })).filter(({ at }) => at >= 0);
  if (found.length < PATCHES.length) console.error(UNKNOWN_RELEASE);
  let sent = 0;
  for (const { at, text, code } of found.sort((a, b) => a.at - b.at)) {
    yield* [bytes.subarray(sent, at), Buffer.from(code)];
    sent = at + text.length;
  }
  yield bytes.subarray(sent);
}

/** Changes the page while code-server sends it. */
function extendPage(request, response, authorityFile) {
  const { end, setHeader } = response;
  delete request.headers["accept-encoding"];
  // The page asks other servers whether they are ready. code-server allows that only over HTTPS.
  response.setHeader = (name, value) =>
    setHeader.call(response, name, /^content-security-policy$/i.test(name) ? value.replace("connect-src ", "$&http: ") : value);
  const tags = (_, address) =>
    [...SCRIPTS.keys(), address + PATCH_QUERY].map((one) => `<link rel="modulepreload" href="${one}">`).join("") +
    `<script type="module" id="knot-page" src="/_knot/page/main.js" data-bundle="${address + PATCH_QUERY}" ` +
    `data-authority="${encodeURIComponent(authority(authorityFile, request.headers.host))}"></script>`;
  response.end = (body, ...rest) => {
    if (response.statusCode !== 200 || typeof body !== "string") return end.call(response, body, ...rest);
    if (!BUNDLE_TAG.test(body)) console.error(UNKNOWN_RELEASE);
    return end.call(response, body.replace(BUNDLE_TAG, tags), ...rest);
  };
}

/**
 * Returns the host through which the editor was first opened. That is usually the one for which earlier windows have
 * stored their state.
 */
function authority(file, host) {
  try {
    const stored = fs.readFileSync(file, { encoding: "utf8", flag: "a+" });
    if (!stored) fs.writeFileSync(file, host);
    return stored || host;
  } catch (error) {
    console.error(`cannot store the editor's address: ${error.message}; it will open without its state on another server`);
    return host;
  }
}
