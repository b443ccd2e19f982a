//! Everything with which a user can sign in: shows it in one place, and ends single parts of it.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{Credentials, Passkey, SecondFactor, Session, Token};
use knot_core::{clock::Timestamp, model, replica::Doc};

use crate::{
    access::{
        Caller, Rights,
        lookup::find_user,
        permissions::{self, Action},
    },
    accounts::{
        passkeys, restriction, second_factor::accepted_twice, sessions, tokens,
        users::find_to_change,
    },
    api::keys,
    app::App,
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

/// Returns everything with which a user can sign in, except the password.
pub(crate) fn show(app: &App, caller: &Caller, user: &Doc<model::User>) -> Credentials {
    let current = match caller.credential {
        Credential::Session { id, .. } => Some(auth::session_id(id)),
        _ => None,
    };
    let sessions = sessions::valid(app, user).into_iter().map(|session| Session {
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
        tokens: tokens::valid(app, user).iter().map(show_token).collect(),
        keys: keys::of_user(user),
        passkeys: passkeys_of(user),
        second_factor: SecondFactor {
            enabled: user.totp_secret().is_some(),
            required: Rights::of(&app.replica, user).need_second_factor(),
            recovery_codes: user.valid_recovery_codes().count(),
            accepted_twice: accepted_twice(app, user.id()).map(|at| at.to_string()),
        },
    }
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

/// Returns a user's passkeys as the API shows them, oldest first.
fn passkeys_of(user: &model::User) -> Vec<Passkey> {
    let mut passkeys: Vec<_> = user.valid_passkeys().collect();
    passkeys.sort_by_key(|(id, passkey)| (passkey.created, *id));
    passkeys.into_iter().map(|(id, passkey)| show_passkey(id, passkey)).collect()
}

/// Returns a passkey in the API's form.
pub(in crate::api) fn show_passkey(
    id: &str,
    model::Passkey { label, created, restriction, .. }: &model::Passkey,
) -> Passkey {
    Passkey {
        id: id.to_owned(),
        label: label.clone(),
        created: created.to_string(),
        scopes: restriction::scopes(restriction),
        expires: restriction.expires.map(|at| at.to_string()),
        expired: restriction.has_expired(Timestamp::now()),
    }
}
