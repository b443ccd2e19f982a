//! Resetting credentials, and the links on which users then choose a password.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use knot_api::{PasswordLink, ResetUser};
use knot_core::{
    clock::Timestamp,
    model::{self, Basis},
    replica::Doc,
};

use super::{LinkResult, to_api};
use crate::{
    access::Caller,
    accounts::users::{self, Reset, find_to_change},
    app::App,
    auth::{self, Invitation},
    http::{
        body::Body, causality::document_token, extract::PathParam, idempotency::idempotency_key,
    },
    problem::Problem,
};

/// How long a password link is valid.
const LINK_LIFETIME: Duration = Duration::from_secs(3 * 24 * 60 * 60);

/// Returns a link on which a user can choose a password, as long as the user has this basis.
pub(super) fn password_link(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    basis: Basis,
) -> Result<PasswordLink, Problem> {
    let expires = Timestamp::now().plus(LINK_LIFETIME);
    let invitation = Invitation { user: user.id(), basis, by: caller.user };
    let path = auth::invitation(&app.keys, invitation, LINK_LIFETIME)?;
    let url = format!("{}{path}", app.address());
    Ok(PasswordLink { user: to_api(app, user), url, expires: expires.to_string() })
}

/// Resets a user's credentials: ends the password, all sessions, API tokens and, unless the request
/// keeps them, SSH keys and the second factor. The user then chooses a password on the page of the
/// returned link.
///
/// Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    post, path = "/users/{user}/reset", tag = "users", request_body = ResetUser,
    responses((status = 200, body = PasswordLink)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a UUID.")
    )
)]
pub(in crate::api) async fn reset(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    headers: HeaderMap,
    Body(ResetUser { keep_keys, keep_second_factor }): Body<ResetUser>,
) -> LinkResult {
    let user = find_to_change(&app, &caller, &key)?;
    let mark = match idempotency_key(&headers)? {
        Some(key) => Reset::mark_of(&[&caller.user.uuid().as_bytes()[..], key].concat()),
        None => auth::mark(),
    };
    let basis = Basis::with(&user.resets, &mark);
    let reset = Reset { mark, password: None, keep_keys, keep_second_factor, only_from: None };
    users::reset(&app.replica, user.id(), reset, caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "credentials reset");
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    let link = password_link(&app, &caller, &user, basis)?;
    Ok(caller.answer((StatusCode::OK, Json(link)), &document_token(&user)))
}
