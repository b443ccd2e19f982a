//! The page that sets what templates and repositories may ask of the machines that run containers.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_facts::host_policy;
use knot_server_http::html::html;
use knot_server_rules::templates::policy;
use knot_server_state::{
    access::permissions::{self, Action},
    app::App,
};

use super::{Chrome, visitor::Visitor};

/// `/host-policy`.
#[derive(Template)]
#[template(path = "host_policy.html")]
struct HostPolicyPage {
    chrome: Chrome,
    elements: Vec<String>,
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::HostPolicy) {
        return visitor.show_problem(problem);
    }
    let elements = policy::elements(&host_policy::current(&app.replica));
    html(&HostPolicyPage { chrome: visitor.chrome, elements })
}
