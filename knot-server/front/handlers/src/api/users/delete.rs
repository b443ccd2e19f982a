//! Deleting a user, and erasing a deleted one.

use axum::{extract::State, http::StatusCode};
use knot_server_http::http::{
    causality::{WithToken, tombstone_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::{accounts::manage_users, undo::erase_user};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use serde::Deserialize;

#[derive(Deserialize)]
pub(in crate::api) struct NewOwner {
    spaces_to: Option<String>,
}

/// Deletes a user. Requires the permission `users`, and all permissions of the user.
///
/// If the user owns spaces or volumes, the request must name a new owner for them.
#[utoipa::path(
    delete, path = "/users/{user}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("spaces_to" = Option<String>, Query,
            description = "The name or id of the user who gets the spaces and volumes.")
    )
)]
pub(in crate::api) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(NewOwner { spaces_to }): QueryParams<NewOwner>,
) -> Result<WithToken<StatusCode>, Problem> {
    let (user, mut token) = manage_users::delete(&app, &caller, &key, spaces_to).await?;
    token.extend(&tombstone_token(user.into()));
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

/// Erases a deleted user's account, secrets and API tokens, with their history, on every server. The user can no
/// longer be undeleted. Requires the permission `users`, and all permissions of the user.
///
/// Backups and the activity log keep what they have.
#[utoipa::path(
    post, path = "/users/{user}/erase", tag = "users", responses((status = 204)),
    params(("user" = String, Path, description = "The name or id of the deleted user."))
)]
pub(in crate::api) async fn erase(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    Ok(caller.answer(StatusCode::NO_CONTENT, &erase_user(&app, &caller, &key).await?))
}
