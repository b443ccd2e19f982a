// The list of users: the menu that all rows share.

import "./page.js";

const users = document.querySelector("#users");
const menu = document.querySelector("#user-menu");

users.addEventListener("click", ({ target }) => {
  const row = target.closest("[popovertarget]")?.closest("[data-id]");
  if (!row) return;
  for (const link of menu.querySelectorAll("a")) link.href = link.dataset.href.replace("{id}", encodeURIComponent(row.dataset.id));
});
