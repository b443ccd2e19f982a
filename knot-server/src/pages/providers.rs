//! The page of identity providers, for admins.

use askama::Template;
use knot_api::Provider;

use super::{Chrome, UserCounts};

/// `/providers`: each identity provider with its settings, and a form that adds one.
#[derive(Template)]
#[template(path = "providers.html")]
pub struct ProvidersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The numbers in the tabs.
    pub counts: UserCounts,
    /// The providers, sorted by name.
    pub providers: Vec<Provider>,
    /// Names of all roles.
    pub roles: Vec<String>,
    /// The address to which providers return this server's users.
    pub redirect_uri: String,
    /// Whether the visitor may change providers.
    pub may_change: bool,
}
