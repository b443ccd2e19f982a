//! The page of deleted spaces, templates and users.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::Deleted;
use knot_core::{
    id::Id,
    model::Space,
    replica::{CausalityToken, Replica},
};
use knot_server_http::{html::html, http::extract::QueryParams};
use knot_server_rules::undo::bin::Bin;
use knot_server_state::{app::App, table::Table};

use super::{
    Chrome, ListingQuery,
    listing::{Direction, Listing},
    visitor::Visitor,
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

impl DeletedPage {
    fn has_review(&self, id: &str) -> bool {
        self.deleted.iter().any(|row| row.id == id && row.kind == "space")
    }
}

/// Like [`DeletedPage`], whose fields are part of a release, but it offers a review only of confined spaces.
#[derive(Template)]
#[template(path = "deleted.html")]
struct Page {
    chrome: Chrome,
    deleted: Vec<Deleted>,
    listing: Listing,
    replica: Replica,
}

impl Page {
    fn has_review(&self, id: &str) -> bool {
        let space = id.parse::<Id<Space>>().ok().and_then(|id| self.replica.deleted(id));
        space.is_some_and(|space| space.confined_to.is_some())
    }
}

pub(super) async fn page(
    State(app): State<App>,
    Visitor { caller, chrome }: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    let bin = Bin::new(&app, &caller);
    let (listing, deleted) = Table::read(&app, |table| {
        let (listing, rows) = match bin.offered(table) {
            None => Listing::of_table(&query, table, Direction::Descending),
            Some(mut rows) => {
                rows.reverse();
                (Listing::select(&query, &mut rows), rows)
            }
        };
        (listing, rows.into_iter().map(|row| bin.show(row)).collect())
    });
    let page = html(&Page { chrome, deleted, listing, replica: app.replica.clone() });
    caller.answer(page, &CausalityToken::new()).into_response()
}
