//! The page of deleted spaces, templates and users.

use askama::Template;
use knot_api::Deleted;

use super::{
    Chrome,
    listing::{Listed, Listing},
};

/// `/deleted`: everything that the user can undelete.
#[derive(Template)]
#[template(path = "deleted.html")]
pub struct DeletedPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The deleted objects, the last deleted first.
    pub deleted: Vec<Deleted>,
    /// The search, the filters and the page.
    pub listing: Listing,
}

impl Listed for Deleted {
    const FILTERS: &[&str] = &["kind", "owner"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        match filter {
            "kind" => vec![&self.kind],
            _ => Vec::from_iter(self.owner.as_deref()),
        }
    }
}
