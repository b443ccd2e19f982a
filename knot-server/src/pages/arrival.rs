//! The page between a failed server and its replacement.

use askama::Template;

use super::LocalPath;

/// `/failover`: stores the drafts from another server's page, and then opens that page here.
#[derive(Template)]
#[template(path = "arrival.html")]
pub struct ArrivalPage {
    /// Name of the server that has failed.
    pub from: String,
    /// Name of this server.
    pub to: String,
    /// The page to open.
    pub next: LocalPath,
    /// The entries of the browser's storage, as JSON.
    pub storage: String,
}
