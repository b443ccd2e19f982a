//! Resetting credentials, and the links on which users then choose a password.

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use knot_api::{PasswordLink, ResetUser};
use knot_core::{
    model::{self, Basis},
    replica::Doc,
};
use knot_server_http::http::{
    body::Body, causality::document_token, extract::PathParam, idempotency::idempotency_key,
};
use knot_server_rules::accounts::{passwords, users::find_to_change};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::users::to_api;

use super::LinkResult;
use crate::api::endpoint::handlers;

handlers! {
    /// Resets a user's credentials: ends the password, all sessions, API tokens and, unless the request
    /// keeps them, SSH keys and the second factor. The user then chooses a password on the page of the
    /// returned link.
    ///
    /// It also ends the user's secrets and dotfiles, and the shares, offers, shared ports, consents and secret parameters
    /// of the user's spaces.
    ///
    /// Requires the permission `users`, and all permissions of the user.
    RESET_USER => reset {
        request_body = ResetUser,
        responses((status = 200, body = PasswordLink)),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a \
                           UUID."
        )),
    }
}

/// Returns a link on which a user can choose a password, as long as the user has this basis.
pub(super) fn password_link(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    basis: Basis,
) -> Result<PasswordLink, Problem> {
    let (url, expires) = passwords::link(app, caller, user, basis)?;
    Ok(PasswordLink { user: to_api(app, user), url, expires: expires.to_string() })
}

async fn reset(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    headers: HeaderMap,
    Body(wanted): Body<ResetUser>,
) -> LinkResult {
    let user = find_to_change(&app, &caller, &key)?;
    let key = idempotency_key(&headers)?;
    let (user, basis) = passwords::reset(&app, &caller, &user, wanted, key).await?;
    let link = password_link(&app, &caller, &user, basis)?;
    Ok(caller.answer((StatusCode::OK, Json(link)), &document_token(&user)))
}
