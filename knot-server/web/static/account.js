// The page of the user's own account.

import { call } from "./api.js";
import { actions } from "./forms.js";
import { addPasskey } from "./passkeys.js";

// The scopes count only if the user has chosen to limit the key.
const keyRequest = ({ limited, scopes, ...key }) => (limited ? { ...key, scopes } : key);

actions.set("add-passkey", (_, body) => addPasskey(keyRequest(body)));
actions.set("add-key", async (_, body) => {
  await call("POST", "/api/v1/me/keys", keyRequest(body));
});

// Browsers know the names of all time zones.
const zones = ["UTC", ...Intl.supportedValuesOf("timeZone")];
document.querySelector("#time-zones").replaceChildren(...zones.map((zone) => new Option("", zone)));
