//! The page that recovers the spaces of a lost server.

use askama::Template;
use knot_api::Recovery;
use knot_core::id::ServerId;

use super::Chrome;

/// `/servers/{id}/recover`.
#[derive(Template)]
#[template(path = "recovery.html")]
pub struct RecoveryPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The name of the lost server.
    pub server: String,
    /// Its id.
    pub server_id: ServerId,
    /// The outcome that a recovery would have for each space.
    pub spaces: Vec<Recovery>,
}

impl RecoveryPage {
    fn recoverable(&self) -> usize {
        self.spaces.iter().filter(|space| space.server.is_some()).count()
    }
}
