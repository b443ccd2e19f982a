//! The page of deleted spaces, templates and users.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::Deleted;
use knot_core::replica::CausalityToken;

use super::{
    Chrome, ListingQuery,
    listing::{Listed, Listing},
    visitor::Visitor,
};
use crate::{app::App, html::html, http::extract::QueryParams, undo::bin::Bin};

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

pub(super) async fn page(
    State(app): State<App>,
    Visitor { caller, chrome }: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    let mut deleted = Bin::new(&app, &caller).list();
    deleted.sort_by(|a, b| b.deleted.cmp(&a.deleted));
    let listing = Listing::select(&query, &mut deleted);
    let page = html(&DeletedPage { chrome, deleted, listing });
    caller.answer(page, &CausalityToken::new()).into_response()
}
