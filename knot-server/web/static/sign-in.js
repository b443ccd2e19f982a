// The sign-in page.

import { handleSignIn } from "./sign-in-form.js";

const form = document.querySelector("#sign-in");

// The server has checked that the next page is on the same server.
handleSignIn(form, document.querySelector("#passkey"), () => location.assign(form.dataset.next));
