// The state that only this window has: its layout, and text that has not reached the space yet.
//
// For a later page on this host, the text waits in `sessionStorage`. To another host, all of it travels in the
// fragment of the address. It is encrypted there, so that the history does not show it and no link can forge it.

const KEPT = "knot.kept";
/** The page `/_knot/arrive` of a server stores the fragment under this name. */
const SEALED = "knot.sealed";
/** VS Code keeps tabs, panels and the state of extensions in these databases. */
const [DATABASE_PREFIX, STORE] = ["vscode-web-state-db-", "ItemTable"];
/** Maximum length of a fragment. Firefox opens no address above 1 MiB. */
const MAX_FRAGMENT = 1_000_000;
/** How long the extension may take to answer, in milliseconds. */
const EXTENSION_LIMIT = 3_000;
const NONCE_LENGTH = 12;

let arrived = [];
let askExtension = () => {};
let receive = () => {};

/** The commands for the extension in `texts/main.js`, which alone can read and change documents. */
export const commands = Object.entries({
  "knot.texts.arrived": () => arrived,
  "knot.texts.restored": forget,
  "knot.texts.wanted": () => new Promise((resolve) => (askExtension = resolve)),
  "knot.texts.unsaved": (unsaved) => receive(unsaved),
}).map(([id, handler]) => ({ id, handler }));

/** Keeps the unsaved text for the next page of this tab on this host. Returns whether that is all unsaved work. */
export async function keep() {
  const { texts, isComplete } = await unsaved();
  try {
    sessionStorage.setItem(KEPT, JSON.stringify(texts));
    return isComplete;
  } catch {
    return false;
  }
}

/** Returns the state as a fragment, and whether it has all unsaved work. If it is too long, the layout stays behind. */
export async function pack(key) {
  const [{ texts, isComplete }, layout] = await Promise.all([unsaved(), readLayout().catch(() => [])]);
  for (const state of [{ texts, layout }, { texts, layout: [] }]) {
    // Over plain HTTP, browsers encrypt only on loopback.
    const fragment = await seal(state, key).catch(() => "");
    if (fragment && fragment.length <= MAX_FRAGMENT) return { fragment, isComplete };
  }
  return { fragment: "", isComplete: false };
}

/** Takes over the state of a previous page. VS Code must not run yet. */
export async function unpack(requestKey) {
  const fragment = sessionStorage.getItem(SEALED);
  arrived = JSON.parse(sessionStorage.getItem(KEPT)) ?? [];
  if (!fragment) return;
  const key = await requestKey();
  sessionStorage.removeItem(SEALED);
  const { texts, layout } = await unseal(fragment, key);
  arrived = texts;
  // The page may be reloaded before the extension has run.
  sessionStorage.setItem(KEPT, JSON.stringify(texts));
  await Promise.allSettled(layout.map(writeDatabase));
}

/** Drops the kept text, because the window has it. */
export function forget() {
  arrived = [];
  sessionStorage.removeItem(KEPT);
}

function unsaved() {
  return new Promise((resolve) => {
    receive = resolve;
    askExtension();
    setTimeout(resolve, EXTENSION_LIMIT, { texts: arrived, isComplete: false });
  });
}

async function readLayout() {
  const all = (await indexedDB.databases()).filter(({ name }) => name.startsWith(DATABASE_PREFIX));
  const read = async ({ name }) => {
    const database = await result(indexedDB.open(name));
    const store = database.transaction(STORE).objectStore(STORE);
    database.close();
    const [keys, values] = await Promise.all([store.getAllKeys(), store.getAll()].map(result));
    return { name, keys, values };
  };
  return Promise.all(all.map(read));
}

async function writeDatabase({ name, keys, values }) {
  const opening = indexedDB.open(name);
  opening.onupgradeneeded = () => opening.result.createObjectStore(STORE);
  const database = await result(opening);
  const store = database.transaction(STORE, "readwrite").objectStore(STORE);
  database.close();
  await Promise.all([store.clear(), ...keys.map((key, n) => store.put(values[n], key))].map(result));
}

function result(request) {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}

async function seal(state, key) {
  const plain = await through(new CompressionStream("gzip"), JSON.stringify(state)).arrayBuffer();
  const iv = crypto.getRandomValues(new Uint8Array(NONCE_LENGTH));
  const sealed = new Uint8Array(await crypto.subtle.encrypt({ name: "AES-GCM", iv }, await cipherKey(key), plain));
  return btoa([...iv, ...sealed].map((byte) => String.fromCharCode(byte)).join(""));
}

async function unseal(fragment, key) {
  const bytes = Uint8Array.from(atob(fragment), (character) => character.charCodeAt(0));
  const [iv, sealed] = [bytes.subarray(0, NONCE_LENGTH), bytes.subarray(NONCE_LENGTH)];
  const plain = await crypto.subtle.decrypt({ name: "AES-GCM", iv }, await cipherKey(key), sealed);
  return through(new DecompressionStream("gzip"), plain).json();
}

const through = (stream, content) => new Response(new Blob([content]).stream().pipeThrough(stream));
const cipherKey = (key) => crypto.subtle.importKey("raw", new Uint8Array(key), "AES-GCM", false, ["encrypt", "decrypt"]);
