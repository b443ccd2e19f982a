//! The page of a password link.

use askama::Template;
use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use knot_server_http::{html::html, http::extract::QueryParams};
use knot_server_rules::accounts::passwords;
use knot_server_state::{access::settled, app::App, auth::Rejection};
use serde::Deserialize;

use super::{Chrome, ErrorPage, chrome::chrome, error::early_link};

/// `/invitation`: a form for a new password. The page's script sends it to the API.
#[derive(Template)]
#[template(path = "invitation.html")]
pub struct InvitationPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The code in the link.
    pub code: String,
    /// The name of the user; without one, the form has no field for it.
    pub user: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Link {
    #[serde(default)]
    code: String,
}

/// `GET /invitation`: a form for a new password.
pub(super) async fn page(
    State(app): State<App>,
    QueryParams(Link { code }): QueryParams<Link>,
) -> Response {
    let chrome = chrome(&app, None);
    let user = match settled(&app, || passwords::user_of_link(&app, &code)).await {
        Ok(user) => Some(user.name.clone()),
        Err(Rejection::Behind) => return early_link(&app),
        Err(Rejection::Invalid | Rejection::UnknownKey) => {
            let title = "Invalid password link".to_owned();
            let detail =
                "It has expired, was used, was replaced by a newer one, or is older than the removal \
                 of a server. Sign in with your password, or ask an admin for a new link."
                    .to_owned();
            let status = StatusCode::UNAUTHORIZED;
            return ErrorPage { chrome, status, title, detail }.into_response();
        }
    };
    html(&InvitationPage { chrome, code, user })
}
