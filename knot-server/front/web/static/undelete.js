// Buttons that undo deletions.

import "./page.js";
import { call, delay } from "./api.js";
import { actions } from "./forms.js";

const RETRY_DELAY = 1_000;
const MAX_RETRIES = 30;

// Waits while the home is still stopping the deleted space, or backing it up.
async function undelete(path, retries = MAX_RETRIES) {
  try {
    return await call("POST", path);
  } catch (error) {
    if (error.code !== "still_deleting" || retries === 0) throw error;
    await delay(RETRY_DELAY);
    return undelete(path, retries - 1);
  }
}

actions.set("undelete", async (form) => {
  const { name, notes } = await undelete(form.dataset.path);
  form.dataset.done = [`Undeleted ${name}.`, ...notes].join(" ");
});
