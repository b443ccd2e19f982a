//! The sign-in pages.

use askama::Template;

use super::{Chrome, LocalPath};

/// `/sign-in`: a form for user name and password. The page's script sends it to the API.
#[derive(Template)]
#[template(path = "sign_in.html")]
pub struct SignInPage {
    /// The frame of the page; its `user` is `None`.
    pub chrome: Chrome,
    /// Where to send the browser after signing in.
    pub next: LocalPath,
    /// Whether browsers can use passkeys at this server's address.
    pub passkeys: bool,
    /// Names of the identity providers that sign users in.
    pub providers: Vec<String>,
}

/// `/sign-in/code`: asks for the second factor after an identity provider has identified the user.
#[derive(Template)]
#[template(path = "sign_in_code.html")]
pub struct SignInCodePage {
    /// The frame of the page; its `user` is `None`.
    pub chrome: Chrome,
    /// Where to send the browser after signing in.
    pub next: LocalPath,
}
