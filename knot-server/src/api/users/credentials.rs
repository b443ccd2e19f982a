//! Everything with which a user can sign in: shows it in one place, and ends single parts of it.

use std::cmp::Reverse;

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{Credentials, SecondFactor, Session, Token};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{self, SignIn, SignIns},
    replica::Doc,
};

use crate::{
    access::{
        Caller, Rights,
        lookup::find_user,
        permissions::{self, Action},
    },
    accounts::{second_factor::accepted_twice, users::find_to_change},
    api::{account::passkeys, keys},
    app::{App, cluster::server_id},
    auth::{self, Credential},
    http::{
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
    },
    problem::Problem,
};

/// Returns everything with which a user can sign in, except the password. Requires the permission
/// `users`.
#[utoipa::path(
    get, path = "/users/{user}/credentials", tag = "users",
    responses((status = 200, body = Credentials)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(in crate::api) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Credentials>>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(answer(&app, &caller, &user))
}

/// Ends a session of a user. Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    delete, path = "/users/{user}/sessions/{id}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("id" = String, Path, description = "The session's id."),
    )
)]
pub(in crate::api) async fn end_session(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, session)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &key)?;
    end_session_of(&app, &caller, &user, &session).await
}

/// Deletes an API token of a user. Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    delete, path = "/users/{user}/tokens/{id}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("id" = String, Path, description = "The token's id."),
    )
)]
pub(in crate::api) async fn delete_token(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, token)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &key)?;
    delete_token_of(&app, &caller, &user, &token).await
}

/// Removes an SSH key from a user, and closes the connections that were made with it. Requires the
/// permission `users`, and all permissions of the user.
#[utoipa::path(
    delete, path = "/users/{user}/keys/{fingerprint}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("fingerprint" = String, Path, description = "The key's fingerprint, or its label."),
    )
)]
pub(in crate::api) async fn remove_key(
    State(app): State<App>,
    caller: Caller,
    PathParam((user, key)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &user)?;
    keys::remove_from(&app, &caller, &user, &key).await
}

/// Removes a passkey from a user. Requires the permission `users`, and all permissions of the user.
#[utoipa::path(
    delete, path = "/users/{user}/passkeys/{id}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("id" = String, Path, description = "The passkey's id."),
    )
)]
pub(in crate::api) async fn remove_passkey(
    State(app): State<App>,
    caller: Caller,
    PathParam((user, passkey)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = find_to_change(&app, &caller, &user)?;
    passkeys::remove_of(&app, &caller, &user, passkey).await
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

/// Returns everything with which a user can sign in, except the password.
pub(crate) fn show(app: &App, caller: &Caller, user: &Doc<model::User>) -> Credentials {
    let current = match caller.credential {
        Credential::Session { id, .. } => Some(auth::session_id(id)),
        _ => None,
    };
    let sessions = sessions(app, user).into_iter().map(|session| Session {
        current: current.as_ref() == Some(&session.id),
        id: session.id,
        method: session.method,
        address: session.address,
        browser: session.browser,
        started: session.started.to_string(),
        expires: session.expires.to_string(),
    });
    Credentials {
        sessions: sessions.collect(),
        tokens: tokens(app, user).iter().map(show_token).collect(),
        keys: keys::of_user(user),
        passkeys: passkeys::of(user),
        second_factor: SecondFactor {
            enabled: user.totp_secret().is_some(),
            required: Rights::of(&app.replica, user).need_second_factor(),
            recovery_codes: user.valid_recovery_codes().count(),
            accepted_twice: accepted_twice(app, user.id()).map(|at| at.to_string()),
        },
    }
}

/// Returns the valid sessions of a user that members have recorded, newest first.
fn sessions(app: &App, user: &Doc<model::User>) -> Vec<SignIn> {
    let (now, basis) = (Timestamp::now(), user.session_basis());
    // After the removal of a server, sessions that only it has recorded are no longer valid.
    let is_member = |server| app.replica.get(server_id(server)).is_some_and(|it| !it.compromised);
    let records = app.replica.all_records::<SignIns>(user.id()).into_iter();
    let records = records.filter(|(server, _)| is_member(*server));
    let mut sessions: Vec<_> = records.flat_map(|(_, record)| record.sessions).collect();
    sessions.retain(|session| {
        let ended = user.ended_sessions.contains_key(&session.id);
        session.basis == basis && session.expires > now && !ended
    });
    sessions.sort_by_key(|session| Reverse(session.started));
    sessions
}

/// Returns the valid API tokens of a user, newest first.
pub(in crate::api) fn tokens(app: &App, user: &Doc<model::User>) -> Vec<Doc<model::Token>> {
    let (now, basis) = (Timestamp::now(), user.basis());
    let mut tokens = app.replica.list::<model::Token>();
    tokens.retain(|token| {
        let expired = token.expires.is_some_and(|at| at <= now);
        token.user == user.id() && token.basis == basis && !expired
    });
    tokens.sort_by_key(|token| Reverse(token.created));
    tokens
}

/// Returns an API token in the API's form.
pub(in crate::api) fn show_token(token: &Doc<model::Token>) -> Token {
    Token {
        id: token.id().to_string(),
        name: token.name.clone(),
        scopes: token.scopes.iter().cloned().collect(),
        created: token.created.to_string(),
        expires: token.expires.map(|at| at.to_string()),
    }
}

/// Ends a session of a user, on each server as soon as it learns of it.
pub(in crate::api) async fn end_session_of(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    id: &str,
) -> Result<WithToken<StatusCode>, Problem> {
    let mut sessions = sessions(app, user).into_iter();
    let session = sessions.find(|session| session.id == id);
    let SignIn { id, expires, .. } = session.ok_or_else(|| Problem::not_found("session", id))?;
    let (now, author) = (Timestamp::now(), caller.author());
    auth::end_session_as(author, &app.replica, user.id(), id, expires, now).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "session ended");
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &document_token(&user)))
}

/// Deletes an API token of a user. Servers reject it as soon as they learn of it.
pub(in crate::api) async fn delete_token_of(
    app: &App,
    caller: &Caller,
    user: &Doc<model::User>,
    id: &str,
) -> Result<WithToken<StatusCode>, Problem> {
    let token = id.parse::<Id<model::Token>>().ok().and_then(|id| app.replica.get(id));
    let token = token.filter(|token| token.user == user.id());
    let token = token.ok_or_else(|| Problem::not_found("API token", id))?.id();
    app.replica.delete(token, caller.author()).await?;
    tracing::info!(%token, user = %user.id(), by = %caller.user, "API token deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(token.into())))
}
