//! The page of variables, for admins.

use std::collections::BTreeSet;

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::model::{Server, Variable};
use knot_server_http::{
    html::html,
    http::{causality::recent, extract::QueryParams},
};
use knot_server_state::{
    access::permissions::{self, Action},
    app::App,
    table::Listed,
};
use knot_server_views::variables as api_variables;

use super::{
    Chrome, Conflict, ListingQuery, conflicts::conflict, listing::Listing, visitor::Visitor,
};

/// `/variables`.
#[derive(Template)]
#[template(path = "variables.html")]
pub struct VariablesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The variables, sorted by name and zones.
    pub variables: Vec<VariableRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// The zones of the cluster's servers.
    pub zones: Vec<String>,
}

/// A variable in the list.
#[derive(Clone, Debug)]
pub struct VariableRow {
    /// The variable's id.
    pub id: String,
    /// The variable's name.
    pub name: String,
    /// The variable's description; may be empty.
    pub description: String,
    /// The zones that the value is for; empty for all zones.
    pub zones: Vec<String>,
    /// The value; `None` for a secret, which is never shown.
    pub value: Option<String>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

impl Listed for VariableRow {
    const FILTERS: &[&str] = &["zone"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name, &self.description]
    }

    fn values(&self, _zone: &str) -> Vec<&str> {
        self.zones.iter().map(String::as_str).collect()
    }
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
