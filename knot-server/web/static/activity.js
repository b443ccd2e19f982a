// The activity log, with buttons that undo deletions.

import { call } from "./api.js";
import { actions } from "./forms.js";

actions.set("undelete", async (form) => {
  const { name, notes } = await call("POST", form.dataset.path);
  form.dataset.done = [`Undeleted ${name}.`, ...notes].join(" ");
});
