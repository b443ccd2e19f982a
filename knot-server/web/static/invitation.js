// Sends the password that a user has chosen on the page of a password link. The link works only once, so the request is
// repeated with the same idempotency key until a server has answered it.

import { call, delay } from "./api.js";
import { randomId } from "./random.js";

// How often to send a request, and the pause in between, in milliseconds.
const MAX_ATTEMPTS = 5;
const RETRY_DELAY = 1_000;

const form = document.querySelector("#invitation");
const problem = form.querySelector("#problem");
const button = form.querySelector("button");
const key = randomId();

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  if (form.password.value !== form.repeated.value) {
    return showProblem("The passwords differ: enter the same one twice.", form.repeated);
  }
  button.disabled = true;
  problem.hidden = true;
  try {
    await accept({ code: form.dataset.code, password: form.password.value });
    location.assign("/");
  } catch (error) {
    showProblem(error.message, form.password);
  } finally {
    button.disabled = false;
  }
});

async function accept(body) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await call("POST", "/api/v1/invitations/accept", body, { headers: { "idempotency-key": key } });
    } catch (error) {
      // There was no answer, or the server cannot answer at the moment.
      const isTemporary = error.status === 0 || error.status >= 502;
      if (!isTemporary || attempt === MAX_ATTEMPTS) throw error;
      await delay(RETRY_DELAY);
    }
  }
}

function showProblem(text, control) {
  problem.querySelector("span").textContent = text;
  problem.hidden = false;
  control.focus();
}
