// Usage: mcp_client.cjs KNOT SDK. Uses the space `box` through the official TypeScript SDK, whose package.json is SDK.

const assert = require("node:assert/strict");
const { createRequire } = require("node:module");

const [knot, sdk] = process.argv.slice(2);
const { Client } = createRequire(sdk)("@modelcontextprotocol/client");
const { StdioClientTransport } = createRequire(sdk)("@modelcontextprotocol/client/stdio");

/**
 * Runs a check with a `knot mcp` of its own.
 * @param {string | {pin: string}} mode How the SDK chooses the protocol's version.
 * @param {string | undefined} token
 * @param {(client: Client) => Promise<void>} check
 */
async function withClient(mode, token, check) {
  const client = new Client({ name: "test", version: "1" }, { versionNegotiation: { mode } });
  const env = { ...process.env, KNOT_TOKEN: token };
  await client.connect(new StdioClientTransport({ command: knot, args: ["mcp"], env }));
  await check(client).finally(() => client.close());
}

/** @param {Client} client */
async function work(client) {
  /** @type {(name: string, more: object, options?: object) => Promise<any>} */
  const call = (name, more, options) => client.callTool({ name, arguments: { space: "box", ...more } }, options);

  const { tools } = await client.listTools();
  assert(tools.every((tool) => tool.title && tool.outputSchema));
  const hints = Object.fromEntries(tools.map((tool) => [tool.name, tool.annotations]));
  assert(hints.start_space.destructiveHint && hints.read_command.readOnlyHint);
  assert(hints.run_command.openWorldHint && !hints.edit_file.idempotentHint);

  // The command ends only after the client has seen progress.
  let written;
  const onprogress = () => (written ??= call("write_file", { path: "seen", content: "" }));
  const waited = await call("run_command", { command: "until rm seen; do sleep 0.1; done" }, { onprogress });
  assert.equal(waited.structuredContent.exit_code, 0);
  await written;

  await call("run_command", { command: String.raw`(printf '\211PNG\r\n\032\n'; head -c 99992 /dev/zero) >shot` });
  const [, image] = (await call("read_file", { path: "shot" })).content;
  assert.deepEqual([image.mimeType, Buffer.from(image.data, "base64").length], ["image/png", 100_000]);
  assert((await call("read_file", { path: "missing" })).isError);
}

/** @param {Client} client */
async function refusal(client) {
  const result = await client.callTool({ name: "list_spaces" });
  assert(result.isError);
  assert.match(result.structuredContent.message, /this token is not confined/);
}

async function main() {
  for (const mode of ["legacy", { pin: "2026-07-28" }]) {
    await withClient(mode, process.env.KNOT_TOKEN, work);
    await withClient(mode, process.env.UNCONFINED_TOKEN, refusal);
  }
}

main();
