//! The page of deleted spaces, templates and users.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::Deleted;
use knot_core::replica::CausalityToken;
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
    let page = html(&DeletedPage { chrome, deleted, listing });
    caller.answer(page, &CausalityToken::new()).into_response()
}
