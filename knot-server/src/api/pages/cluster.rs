//! The page of variables, and the static files of other servers.

use std::collections::BTreeSet;

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use knot_core::model::{Server, Variable};

use super::{Visitor, conflict};
use crate::{
    access::{
        App,
        permissions::{self, Action},
    },
    api::{caller::QueryParams, causality::recent, variables as api_variables},
    pages::{Listing, ListingQuery, VariableRow, VariablesPage, asset_set, foreign_asset, html},
};

/// Fetches a static file from a peer if its address is that of another release. Behind a load
/// balancer, a page and its files come from different servers.
pub(super) async fn asset_of_other_release(
    State(app): State<App>,
    request: Request,
    next: Next,
) -> Response {
    let uri = request.uri().clone();
    if let Some((set, name)) = uri.path().trim_start_matches("/static/").split_once('/')
        && set != asset_set()
        && let Some(content) = app.cluster.asset(set, name).await
    {
        return foreign_asset(name, content);
    }
    next.run(request).await
}

pub(super) async fn variables(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Variables) {
        return visitor.show_problem(problem);
    }
    let mut variables = api_variables::all(&app)
        .into_iter()
        .map(|variable| VariableRow {
            id: variable.id,
            name: variable.name,
            description: variable.description,
            zones: variable.zones,
            value: variable.value,
            conflicts: variable.conflicts.into_iter().map(conflict).collect(),
        })
        .collect();
    let listing = Listing::select(&query, &mut variables);
    let zones: BTreeSet<_> =
        app.replica.list::<Server>().into_iter().map(|server| server.zone.clone()).collect();
    let zones = zones.into_iter().filter(|zone| !zone.is_empty()).collect();
    let page = html(&VariablesPage { chrome: visitor.chrome, variables, listing, zones });
    let token = recent::<Variable>(&app.replica, |_| true);
    visitor.caller.answer(page, &token).into_response()
}
