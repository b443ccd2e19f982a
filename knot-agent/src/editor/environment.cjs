// Gives the editor's terminals and extensions the variables that code-server deletes from its environment, and
// ends the editor with its agent.
//
// Node.js loads this file before code-server's first process, which deletes them, and again before its second one.

const CARRIER = "KNOT_EDITOR_VARIABLES";
const { env } = process;

if (env[CARRIER] === undefined) {
  env[CARRIER] = JSON.stringify({ GITHUB_TOKEN: env.GITHUB_TOKEN, HASHED_PASSWORD: env.HASHED_PASSWORD, PASSWORD: env.PASSWORD });
  // The agent holds the other end of this pipe. Worker threads load this file too, and their input is empty.
  if (require("node:worker_threads").isMainThread) {
    process.stdin.on("end", () => process.kill(0, "SIGKILL")).resume().unref();
  }
} else {
  Object.assign(env, JSON.parse(env[CARRIER]));
  delete env[CARRIER];
  process.execArgv = process.execArgv.filter((argument) => !argument.startsWith("--require="));
}
