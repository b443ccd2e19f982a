// Signs in with a form or with a passkey, and shows errors in the form. Asks for a code if the user has a second factor.

import { send } from "./api.js";
import { showMessage } from "./messages.js";
import { signInWithPasskey } from "./passkeys.js";

// Makes a form work, and the button for passkeys if there is one. Calls `done` once the user is signed in.
export function handleSignIn(form, passkey, done) {
  const problem = form.querySelector(".error");

  // If `attempt` fails, shows the error and returns it.
  async function signIn(button, attempt) {
    button.disabled = true;
    problem.hidden = true;
    try {
      await attempt();
      await done();
    } catch (error) {
      showMessage(problem.querySelector("span"), error.message);
      // The new field says enough.
      problem.hidden = error.code === "second_factor_required";
      return error;
    } finally {
      button.disabled = false;
    }
  }

  passkey?.addEventListener("click", () => signIn(passkey, signInWithPasskey));

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const body = { ...Object.fromEntries(new FormData(form)), code: form.code.value.trim() || undefined };
    const error = await signIn(form.querySelector("button:not([type=button])"), () => send("POST", form.dataset.path, body));
    if (!error) return;
    const control = (error.field !== "code" && form.password) || form.code;
    control.closest(".field").hidden = false;
    control.value = "";
    control.focus();
  });
}
