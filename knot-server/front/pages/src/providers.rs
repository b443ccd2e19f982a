//! The page of identity providers, for admins.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_api::Provider;
use knot_core::model;
use knot_server_http::{html::html, http::causality::recent};
use knot_server_rules::accounts::providers;
use knot_server_state::{
    access::permissions::{self, Action},
    app::App,
};
use knot_server_views::{providers as api_providers, roles as api_roles};

use super::{Chrome, UserCounts, users::counts, visitor::Visitor};

/// `/providers`: each identity provider with its settings, and a form that adds one.
#[derive(Template)]
#[template(path = "providers.html")]
pub struct ProvidersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The numbers in the tabs.
    pub counts: UserCounts,
    /// The providers, sorted by name.
    pub providers: Vec<Provider>,
    /// Names of all roles.
    pub roles: Vec<String>,
    /// The address to which providers return this server's users.
    pub redirect_uri: String,
    /// Whether the visitor may change providers.
    pub may_change: bool,
}

pub(super) async fn providers(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let page = html(&ProvidersPage {
        chrome,
        counts: counts(&app),
        providers: api_providers::all(&app),
        roles: api_roles::all(&app).into_iter().map(|role| role.name).collect(),
        redirect_uri: format!("{}{}", app.address(), providers::CALLBACK),
        may_change: providers::check_change(&caller).is_ok(),
    });
    caller.answer(page, &recent::<model::Provider>(&app.replica, |_| true)).into_response()
}
