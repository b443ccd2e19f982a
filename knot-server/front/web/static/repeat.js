// Sends requests that take effect only once, and repeats them until a server has answered.

import { call, delay } from "./api.js";
import { randomId } from "./random.js";

// How often to send a request, and the pause in between, in milliseconds.
const MAX_ATTEMPTS = 5;
const RETRY_DELAY = 1_000;

/**
 * Calls the API with an idempotency key. The form keeps the key until the outcome is known, so it is also safe for the
 * user to send the form again.
 * @param {HTMLFormElement} form
 * @param {string} method
 * @param {string} path
 * @param {unknown} body
 */
export async function callOnce(form, method, path, body) {
  const headers = { "idempotency-key": (form.dataset.once ||= randomId()) };
  for (let attempt = 1; ; attempt += 1) {
    try {
      const response = await call(method, path, body, { headers });
      form.dataset.once = "";
      return response;
    } catch (error) {
      const { status } = /** @type {{ status: number }} */ (error);
      // The server has refused the request, so the next one is another.
      if (status >= 400 && status < 500) form.dataset.once = "";
      // There was no answer, or the server cannot answer at the moment.
      const isTemporary = status === 0 || status >= 502;
      if (!isTemporary || attempt === MAX_ATTEMPTS) throw error;
      await delay(RETRY_DELAY);
    }
  }
}
