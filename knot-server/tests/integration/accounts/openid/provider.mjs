// A real OpenID provider for tests. Arguments: the file of the module `oidc-provider`, then the redirect URIs.
// Prints its URL. Its sign-in page asks only for a name, and for the groups that the user is in from then on.

import { once } from "node:events";
import { createServer } from "node:http";

const [module, ...redirectUris] = process.argv.slice(2);
const { default: Provider } = await import(module);

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const groups = new Map();

const provider = new Provider(issuer, {
  clients: [{ client_id: "knot", client_secret: "s3cret", redirect_uris: redirectUris }],
  claims: { email: ["email"], groups: ["groups"] },
  features: { devInteractions: { enabled: false } },
  pkce: { required: () => true },
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, email: `${id}@example.org`, groups: groups.get(id) }) }),
});
const handle = provider.callback();

server.on("request", async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, issuer);
  if (!pathname.startsWith("/interaction/")) return handle(request, response);
  const accountId = searchParams.get("login");
  if (!accountId) return response.setHeader("content-type", "text/html").end("<form><input name=login></form>");
  groups.set(accountId, searchParams.getAll("group"));
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: "knot" });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
});

console.log(issuer);
console.info = console.error;
