//! Disabling and enabling users, and ending all their sessions.

use axum::extract::State;
use knot_api::{DisableUser, User};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::accounts::manage_users;
use knot_server_state::{access::Caller, app::App};

use super::{UserResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Disables a user: ends all sessions and connections, on each server as soon as it learns of it.
    ///
    /// The user's spaces stop, and nobody can start them. Their shared ports and schedules rest. Requires the permission `users`, and all permissions of the user.
    DISABLE_USER => disable { request_body = DisableUser, responses((status = 200, body = User)) }

    /// Enables a user again, unless another server disables the user at the same time.
    ///
    /// API tokens, SSH keys, shared ports and schedules work again. Sessions stay ended, and spaces stay stopped. Requires the permission
    /// `users`, and all permissions of the user. If SCIM has deactivated the user, only the identity provider
    /// can undo that, as long as it has a token.
    ENABLE_USER => enable { responses((status = 200, body = User)) }

    /// Ends all sessions of a user in browsers, and what was opened with them. API tokens and SSH keys
    /// stay valid.
    ///
    /// Requires the permission `users`, and all permissions of the user.
    SIGN_OUT_USER => sign_out { responses((status = 200, body = User)) }
}

async fn disable(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(DisableUser { reason }): Body<DisableUser>,
) -> UserResult {
    let committed = manage_users::disable(&app, &caller, &key, reason).await?;
    respond(&app, &caller, &committed)
}

async fn enable(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> UserResult {
    let committed = manage_users::enable(&app, &caller, &key).await?;
    respond(&app, &caller, &committed)
}

async fn sign_out(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> UserResult {
    let committed = manage_users::sign_out(&app, &caller, &key).await?;
    respond(&app, &caller, &committed)
}
