// A real OpenID provider for tests. Arguments: the file of the module `oidc-provider`, then the redirect URIs.
// Prints its URL. Its sign-in page asks only for a name. The query can also name the user's groups, further claims as
// JSON, and `broken`, which makes requests for user info fail. Like Keycloak, it omits an empty list of groups.

import { once } from "node:events";
import { createServer } from "node:http";

const [module, ...redirectUris] = process.argv.slice(2);
const { default: Provider } = await import(module);

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const claims = new Map();
let isBroken = false;

const provider = new Provider(issuer, {
  clients: ["knot", "knot-2"].map((id) => ({ client_id: id, client_secret: "s3cret", redirect_uris: redirectUris })),
  claims: { email: ["email", "email_verified"], groups: ["groups", "hasgroups"] },
  features: { devInteractions: { enabled: false } },
  pkce: { required: () => true },
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, email: `${id}@example.org`, ...claims.get(id) }) }),
});
const handle = provider.callback();

server.on("request", async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, issuer);
  if (pathname === "/me" && isBroken) return response.writeHead(500).end();
  if (!pathname.startsWith("/interaction/")) return handle(request, response);
  const accountId = searchParams.get("login");
  if (!accountId) return response.setHeader("content-type", "text/html").end("<form><input name=login></form>");
  const groups = searchParams.has("group") ? searchParams.getAll("group") : undefined;
  claims.set(accountId, { groups, ...JSON.parse(searchParams.get("claims")) });
  isBroken = searchParams.has("broken");
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
});

console.log(issuer);
console.info = console.error;
