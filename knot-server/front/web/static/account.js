// The page of the user's own account.

import "./page.js";
import { call } from "./api.js";
import { actions } from "./forms.js";
import { addPasskey } from "./passkeys.js";

// The marks by which the `knot` command recognises a private key too.
const PRIVATE_KEY = /PRIVATE\s+KEY|PuTTY-User-Key-File|Private-Lines:|b3BlbnNzaC1rZXktdjE/i;

// The scopes count only if the user has chosen to limit the key.
const keyRequest = ({ limited, scopes, ...key }) => (limited ? { ...key, scopes } : key);

actions.set("add-passkey", (_, body) => addPasskey(keyRequest(body)));
actions.set("add-key", async (_, body) => {
  if (PRIVATE_KEY.test(body.key)) {
    const message = "This is a private key, so it was not sent. Use the file next to it that ends in .pub.";
    throw Object.assign(new Error(message), { field: "key" });
  }
  await call("POST", "/api/v1/me/keys", keyRequest(body));
});

// Browsers know the names of all time zones.
const zones = ["UTC", ...Intl.supportedValuesOf("timeZone")];
document.querySelector("#time-zones").replaceChildren(...zones.map((zone) => new Option("", zone)));
