//! The page on which a user signs the `knot` command in.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::ApproveCommand;
use knot_server_http::{html::html, http::extract::QueryParams};
use knot_server_rules::accounts::command_sign_in;
use knot_server_state::{access::lookup::own_account, app::App, problem::Problem};
use serde::Deserialize;

use super::{Chrome, visitor::Visitor};

/// `/sign-in/command`: asks for the user's consent. The page's script sends it to the API.
#[derive(Template)]
#[template(path = "command_sign_in.html")]
struct CommandSignInPage {
    chrome: Chrome,
    user: String,
    request: ApproveCommand,
    port: Option<u16>,
}

#[derive(Deserialize)]
pub(super) struct Link {
    name: String,
    challenge: String,
    /// The port on the browser's own machine that receives the code. Without one, the page shows it.
    port: Option<u16>,
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    link: Result<QueryParams<Link>, Problem>,
) -> Response {
    let page = link.and_then(|QueryParams(Link { name, challenge, port })| {
        let request = ApproveCommand { name, challenge };
        command_sign_in::check(&request)?;
        let user = own_account(&app, &visitor.caller)?.name.clone();
        Ok(CommandSignInPage { chrome: visitor.chrome.clone(), user, request, port })
    });
    match page {
        Ok(page) => html(&page),
        Err(problem) => visitor.show_problem(problem),
    }
}
