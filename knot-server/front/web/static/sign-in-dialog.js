// Lets the user sign in again without leaving the page.

import { send } from "./api.js";
import { handleSignIn } from "./sign-in-form.js";
import { cloneTemplate } from "./toasts.js";

// Returns whether the user has signed in.
export async function ask() {
  const dialog = document.body.appendChild(cloneTemplate("#sign-in-again"));
  const finish = async () => {
    const user = await send("GET", "/api/v1/me");
    // Another account must not repeat what this one has asked for.
    if (user.id !== document.body.dataset.user) return location.assign("/");
    dialog.close("done");
    dispatchEvent(new Event("signed-in"));
  };
  // Identity providers open in another tab.
  const onReturn = () => finish().catch(() => {});
  handleSignIn(dialog.querySelector("form"), dialog.querySelector("[data-passkey]"), finish);
  dialog.querySelector("[data-later]").addEventListener("click", () => dialog.close());
  addEventListener("focus", onReturn);
  dialog.showModal();
  await new Promise((closed) => dialog.addEventListener("close", closed));
  removeEventListener("focus", onReturn);
  dialog.remove();
  return dialog.returnValue === "done";
}
