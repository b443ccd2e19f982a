// The sign-in page.

import { rememberLink, takeLink } from "./followed-link.js";
import { handleSignIn } from "./sign-in-form.js";

const form = document.querySelector("#sign-in");

handleSignIn(form, document.querySelector("#passkey"), () => {
  // The server has checked that the next page is on the same server.
  location.assign(form.dataset.next);
  takeLink();
});
rememberLink(form.dataset.next);
