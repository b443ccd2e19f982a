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
use knot_server_http::{html::html_with_value, http::extract::QueryParams};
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

/// The ids of the deleted spaces that have a review.
#[derive(Clone, Default)]
struct Reviews(Vec<String>);

impl Reviews {
    fn of(replica: &Replica, rows: &[Deleted]) -> Self {
        let spaces =
            rows.iter().filter_map(|row| replica.deleted(row.id.parse::<Id<Space>>().ok()?));
        Self(
            spaces
                .filter(|one| knot_server_rules::review::has_work(replica, one))
                .map(|one| one.id().to_string())
                .collect(),
        )
    }

    fn has(&self, id: &str) -> bool {
        self.0.iter().any(|one| one == id)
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
    let page = DeletedPage { chrome, deleted, listing };
    let page = html_with_value(&page, "reviews", &Reviews::of(&app.replica, &page.deleted));
    caller.answer(page, &CausalityToken::new()).into_response()
}
