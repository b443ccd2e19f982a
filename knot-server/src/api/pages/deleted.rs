//! The page of deleted spaces, templates and users.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::replica::CausalityToken;

use super::Visitor;
use crate::{
    access::App,
    api::{caller::QueryParams, undelete::Bin},
    pages::{DeletedPage, Listing, ListingQuery, html},
};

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
