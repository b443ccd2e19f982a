// Passes the server's challenges to the user's authenticator, and its answers back.

import { Problem, call } from "./api.js";

// Browsers write their errors for developers. These messages replace them, by the name of the error.
const MESSAGES = {
  NotAllowedError: "No passkey was confirmed. Try again.",
  InvalidStateError: "This device already has a passkey for your account.",
  SecurityError: "Passkeys do not work at this address. Open knot at its public address.",
};

export async function addPasskey(request) {
  const { options } = await call("GET", "/api/v1/me/passkeys/options");
  const answer = await ask(() => navigator.credentials.create({ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(options) }));
  await call("POST", "/api/v1/me/passkeys", { ...request, answer });
}

export async function signInWithPasskey() {
  const { options } = await call("GET", "/api/v1/sign-in/passkey/options");
  const answer = await ask(() => navigator.credentials.get({ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(options) }));
  await call("POST", "/api/v1/sign-in/passkey", { answer });
}

async function ask(authenticator) {
  if (!globalThis.PublicKeyCredential?.parseRequestOptionsFromJSON) {
    throw new Problem({ detail: "This browser cannot use passkeys here. Update it, or sign in another way." });
  }
  try {
    return (await authenticator()).toJSON();
  } catch (error) {
    throw new Problem({ detail: MESSAGES[error.name] ?? error.message });
  }
}
