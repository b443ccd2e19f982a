//! The page of the user's own account.

use askama::Template;
use knot_api::{Credentials, ResourceUsage, User};

use super::Chrome;

/// `/account`: the password, keys, API tokens and sessions of the signed-in user.
#[derive(Template)]
#[template(path = "account.html")]
pub struct AccountPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The user.
    pub user: User,
    /// What the user's spaces use of each resource, and how much they may.
    pub usage: Vec<ResourceUsage>,
    /// Everything that the user can sign in with, except the password.
    pub credentials: Credentials,
    /// Whether the user has a password. Users of an identity provider usually have none.
    pub has_password: bool,
    /// Whether browsers can use passkeys at this server's address.
    pub passkeys: bool,
    /// The permissions that the user can give an API token or a key.
    pub scopes: Vec<String>,
}

impl AccountPage {
    fn has_working_passkey(&self) -> bool {
        self.credentials.passkeys.iter().any(|passkey| !passkey.expired)
    }
}
