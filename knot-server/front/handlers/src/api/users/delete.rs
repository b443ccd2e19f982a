//! Deleting a user, and erasing a deleted one.

use axum::{extract::State, http::StatusCode};
use knot_server_http::http::{
    causality::{WithToken, tombstone_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::{accounts::manage_users, undo::erase_user};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use serde::Deserialize;

use crate::api::endpoint::handlers;

handlers! {
    /// Deletes a user. Requires the permission `users`, and all permissions of the user.
    ///
    /// If the user owns spaces or volumes, the request must name a new owner for them.
    DELETE_USER => delete {
        responses((status = 204)),
        params((
            "spaces_to" = Option<String>, Query,
            description = "The name or id of the user who gets the spaces and volumes."
        )),
    }

    /// Erases a deleted user's account, secrets and API tokens, with their history, on every server. The user can no
    /// longer be undeleted. Requires the permission `users`, and all permissions of the user.
    ///
    /// Backups and the activity log keep what they have.
    ERASE_USER => erase { responses((status = 204)) }
}

#[derive(Deserialize)]
pub(in crate::api) struct NewOwner {
    spaces_to: Option<String>,
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(NewOwner { spaces_to }): QueryParams<NewOwner>,
) -> Result<WithToken<StatusCode>, Problem> {
    let (user, mut token) = manage_users::delete(&app, &caller, &key, spaces_to).await?;
    token.extend(&tombstone_token(user.into()));
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

async fn erase(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    Ok(caller.answer(StatusCode::NO_CONTENT, &erase_user(&app, &caller, &key).await?))
}
