//! Everything with which a user can sign in: shows it in one place, and ends single parts of it.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::Credentials;
use knot_core::{model, replica::Doc};
use knot_server_http::http::{
    causality::{WithToken, document_token, recent, tombstone_token},
    extract::PathParam,
};
use knot_server_rules::accounts::{passkeys, sessions, tokens, users::find_to_change};
use knot_server_state::{
    access::{
        Caller,
        lookup::find_user,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::users::credentials::show;

use crate::api::endpoint::handlers;
use crate::api::keys;

handlers! {
    /// Returns everything with which a user can sign in, except the password. Requires the permission
    /// `users`.
    LIST_USER_CREDENTIALS => list { responses((status = 200, body = Credentials)) }

    /// Ends a session of a user. Requires the permission `users`, and all permissions of the user.
    END_USER_SESSION => end_session { responses((status = 204)) }

    /// Deletes an API token of a user. Requires the permission `users`, and all permissions of the user.
    DELETE_USER_TOKEN => delete_token { responses((status = 204)) }

    /// Removes an SSH key from a user, and closes the connections that were made with it. Requires the
    /// permission `users`, and all permissions of the user.
    REMOVE_USER_KEY => remove_key { responses((status = 204)) }

    /// Removes a passkey from a user. Requires the permission `users`, and all permissions of the user.
    REMOVE_USER_PASSKEY => remove_passkey { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Credentials>>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(answer(&app, &caller, &user))
}

async fn end_session(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, session)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &key)?;
    end_session_of(&app, &caller, &user, &session).await
}

async fn delete_token(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, token)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &key)?;
    delete_token_of(&app, &caller, &user, &token).await
}

async fn remove_key(
    State(app): State<App>,
    caller: Caller,
    PathParam((user, key)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &user)?;
    keys::remove_from(&app, &caller, &user, &key).await
}

async fn remove_passkey(
    State(app): State<App>,
    caller: Caller,
    PathParam((user, passkey)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &user)?;
    let committed = passkeys::remove(&app, &caller, &user, passkey).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

/// Returns the response that shows a user's credentials.
pub(in crate::api) fn answer(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
) -> WithToken<Json<Credentials>> {
    let mut token = document_token(user);
    token.extend(&recent::<model::Token>(&app.replica, |id| {
        app.replica.get(id).is_some_and(|token| token.user == user.id())
    }));
    caller.answer(Json(show(app, caller, user)), &token)
}

/// Ends a session of a user, on each server as soon as it learns of it.
pub(in crate::api) async fn end_session_of(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    id: &str,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = sessions::end(app, caller, user, id).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &document_token(&user)))
}

/// Deletes an API token of a user. Servers reject it as soon as they learn of it.
pub(in crate::api) async fn delete_token_of(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    id: &str,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = tokens::delete(app, caller, user, id).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(token.into())))
}
