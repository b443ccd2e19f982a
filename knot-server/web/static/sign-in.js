// Signs in with the form or with a passkey, and shows errors in the form. Asks for a code if the user has a second factor.

import { call } from "./api.js";
import { signInWithPasskey } from "./passkeys.js";

const form = document.querySelector("#sign-in");
const problem = form.querySelector("#problem");
const passkey = document.querySelector("#passkey");

passkey?.addEventListener("click", () => signIn(passkey, signInWithPasskey));

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  const body = { ...Object.fromEntries(new FormData(form)), code: form.code.value.trim() || undefined };
  const error = await signIn(form.querySelector("button"), () => call("POST", form.dataset.path, body));
  if (!error) return;
  const control = (error.field !== "code" && form.password) || form.code;
  control.closest(".field").hidden = false;
  control.value = "";
  control.focus();
});

// Opens the next page if `attempt` succeeds. Otherwise shows the error, and returns it.
async function signIn(button, attempt) {
  button.disabled = true;
  problem.hidden = true;
  try {
    await attempt();
    // The server has checked that this path is on the same server.
    location.assign(form.dataset.next);
  } catch (error) {
    problem.querySelector("span").textContent = error.message;
    // The new field says enough.
    problem.hidden = error.code === "second_factor_required";
    return error;
  } finally {
    button.disabled = false;
  }
}
