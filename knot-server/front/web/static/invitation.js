// Sends the password that a user has chosen on the page of a password link. The link works only once, so the request is
// repeated with the same idempotency key until a server has answered it.

import { takeLink } from "./followed-link.js";
import { showMessage } from "./messages.js";
import { callOnce } from "./repeat.js";

const form = document.querySelector("#invitation");
const problem = form.querySelector("#problem");
const button = form.querySelector("button");

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  if (form.password.value !== form.repeated.value) {
    return showProblem("The passwords differ: enter the same one twice.", form.repeated);
  }
  button.disabled = true;
  problem.hidden = true;
  try {
    await callOnce(form, "POST", "/api/v1/invitations/accept", { code: form.dataset.code, password: form.password.value });
    location.assign(takeLink() ?? "/");
  } catch (error) {
    showProblem(error.message, form.password);
  } finally {
    button.disabled = false;
  }
});

function showProblem(text, control) {
  showMessage(problem.querySelector("span"), text, true);
  problem.hidden = false;
  control.focus();
}
