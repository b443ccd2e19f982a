//! Disabling and enabling users, and ending all their sessions.

use axum::extract::State;

use super::{UserResult, respond};
use crate::{
    access::Caller,
    accounts::users::{self, check_other, find_to_change},
    app::App,
    http::{body::Body, extract::PathParam},
    problem::{Code, Problem},
};

/// Maximum length of a reason, in bytes.
const MAX_REASON_LEN: usize = 1_000;

/// Disables a user: ends all sessions and connections, on each server as soon as it learns of it.
///
/// Nothing is deleted. Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    post, path = "/users/{user}/disable", tag = "users", request_body = knot_api::DisableUser,
    responses((status = 200, body = knot_api::User)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(in crate::api) async fn disable(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(knot_api::DisableUser { reason }): Body<knot_api::DisableUser>,
) -> UserResult {
    if reason.len() > MAX_REASON_LEN {
        let detail = format!("the reason is too long: send at most {MAX_REASON_LEN} bytes");
        return Err(Problem::new(Code::InvalidValue, detail).of_field("reason"));
    }
    let user = find_to_change(&app, &caller, &key)?;
    check_other(&caller, &user, "disable your own account")?;
    let committed = users::disable(&app.replica, user.id(), reason, caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "user disabled");
    respond(&app, &caller, &committed)
}

/// Enables a user again, unless another server disables the user at the same time.
///
/// Sessions, API tokens and SSH keys that are still valid work again. Requires the permission
/// `users`, and all permissions of the user.
#[utoipa::path(
    post, path = "/users/{user}/enable", tag = "users",
    responses((status = 200, body = knot_api::User)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(in crate::api) async fn enable(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserResult {
    let user = find_to_change(&app, &caller, &key)?;
    let committed = users::enable(&app.replica, user.id(), caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "user enabled");
    respond(&app, &caller, &committed)
}

/// Ends all sessions of a user in browsers, and what was opened with them. API tokens and SSH keys
/// stay valid.
///
/// Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    post, path = "/users/{user}/sign-out", tag = "users",
    responses((status = 200, body = knot_api::User)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(in crate::api) async fn sign_out(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserResult {
    let user = find_to_change(&app, &caller, &key)?;
    let committed = users::sign_out_everywhere(&app.replica, user.id(), caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "all sessions of a user ended");
    respond(&app, &caller, &committed)
}
