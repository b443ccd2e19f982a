// The page of the user's own account.

import { actions } from "./forms.js";
import { addPasskey } from "./passkeys.js";

actions.set("add-passkey", (_, { label }) => addPasskey(label));

// Browsers know the names of all time zones.
const zones = ["UTC", ...Intl.supportedValuesOf("timeZone")];
document.querySelector("#time-zones").replaceChildren(...zones.map((zone) => new Option("", zone)));
