//! The page that sets how many servers should hold a write before its response.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::WritePolicy;
use knot_server_http::html::html;
use knot_server_rules::cluster::write_policy;
use knot_server_state::app::App;

use super::{Chrome, visitor::Visitor};

/// `/write-policy`.
#[derive(Template)]
#[template(path = "write_policy.html")]
struct WritePolicyPage {
    chrome: Chrome,
    policy: WritePolicy,
}

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    match write_policy::get(&app, &visitor.caller) {
        Ok(policy) => html(&WritePolicyPage { chrome: visitor.chrome, policy }),
        Err(problem) => visitor.show_problem(problem),
    }
}
