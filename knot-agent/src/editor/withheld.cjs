// Restores the variables that this Node.js was started without, for terminals and the programs that extensions run.
//
// Each fork of the editor's Node.js starts without them too, and loads this file.

const children = require("node:child_process");

const CARRIER = "KNOT_EDITOR_WITHHELD";
const PRELOAD = `--require=${__filename}`;

if (process.env[CARRIER] !== undefined) {
  const withheld = JSON.parse(process.env[CARRIER]);
  delete process.env[CARRIER];
  Object.assign(process.env, withheld);
  process.execArgv = process.execArgv.filter((argument) => argument !== PRELOAD);

  const { fork } = children;
  children.fork = (file, words, options) => {
    if (words && !Array.isArray(words)) [words, options] = [[], words];
    if ((options?.execPath || process.execPath) !== process.execPath) return fork(file, words, options);
    const [env, carried] = [{ ...(options?.env ?? process.env) }, {}];
    // A login shell may have extended a value. A value that an extension has replaced stays.
    for (const name of Object.keys(withheld).filter((name) => String(env[name]).includes(withheld[name]))) {
      carried[name] = env[name];
      delete env[name];
    }
    env[CARRIER] = JSON.stringify(carried);
    return fork(file, words, { ...options, env, execArgv: [PRELOAD, ...(options?.execArgv ?? process.execArgv)] });
  };
  require("node:module").syncBuiltinESMExports();
}
