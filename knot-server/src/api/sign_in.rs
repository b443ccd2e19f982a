//! Signing in and out, and the caller's own account.

pub(super) mod code;
pub(super) mod openid;
pub(super) mod passkey;

use std::{net::IpAddr, time::Duration};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use knot_core::{
    clock::Timestamp,
    id::Author,
    model,
    replica::{CausalityToken, Doc},
};
use serde::Deserialize;
use tokio::time::Instant;

use super::{
    body::{Body, MAX_ANONYMOUS_SIZE},
    caller::{ClientAddress, OriginCheck, QueryParams, host, same_origin},
    causality::{self, WithToken, clear_seen_cookie, document_token},
    pages,
    types::{EditMe, SignIn, SignedIn, User},
    users::to_api,
};
use crate::access::{
    App, Caller, Code, Problem,
    auth::{self, Attempt, Client, Credential, Factors, NewToken, PasswordError},
    cookies::{browser_cookie, browser_cookie_name, cookie, session_cookie},
    permissions::{self, Action},
    second_factor, users,
};

/// Maximum length of a token's name, in characters.
const MAX_TOKEN_NAME_LEN: usize = 100;
/// How long the API token of a sign-in is valid.
const SIGN_IN_TOKEN_LIFETIME: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// Signs a user in.
///
/// The response sets a session cookie, or contains an API token if the request names one. If the user
/// has a second factor, a request without a code fails with `second_factor_required`.
#[utoipa::path(
    post, path = "/sign-in", tag = "sessions", request_body = SignIn,
    responses((status = 200, body = SignedIn)), security(())
)]
pub(super) async fn sign_in(
    State(app): State<App>,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(request): Body<SignIn, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let SignIn { user: name, password, code, token_name } = request;
    if let Some(token_name) = &token_name {
        check_token_name(token_name)?;
    }
    // The account or its password may be new to this server.
    causality::catch_up(&app.replica, &causality::seen(&headers, app.https)?).await?;
    let holders = users::holders(&app.replica, &name);
    app.restored.check(holders.first().map(Doc::id))?;
    let mark = cookie(&headers, browser_cookie_name(app.https)).filter(|mark| {
        let user = auth::marked_user(&app.keys, mark);
        user.is_some_and(|user| holders.iter().any(|holder| holder.id() == user))
    });
    let attempt =
        Attempt { name: holders.first().map_or(&name, |user| &user.name), address, browser: mark };
    admit(&app, &attempt)?;
    let proven = prove(&app, &holders, &password, code.as_deref()).await;
    let is_guess = |problem: &Problem| problem.code == Code::InvalidCredentials;
    if !proven.as_ref().is_err_and(is_guess) {
        app.limiter.forgive(&attempt);
    }
    let Proven { user, method, factors } = proven.inspect_err(|problem| {
        // Not with the name: people often type their password there.
        tracing::info!(?address, code = problem.code.as_str(), "sign-in failed");
    })?;
    tracing::info!(user = %user.id(), ?address, method, "signed in");
    match token_name {
        Some(token_name) => with_token(&app, &user, factors, token_name).await,
        None => {
            let client = client(method, address, &headers);
            let body = SignedIn { user: to_api(&app, &user), token: None };
            with_session(&app, &user, factors, client, Json(body)).await
        }
    }
}

/// A user who may sign in.
struct Proven {
    user: Doc<model::User>,
    /// How the user signs in, as records name it.
    method: &'static str,
    factors: Factors,
}

/// Returns which of these users the password belongs to, after checking the code if the user has a
/// second factor.
async fn prove(
    app: &App,
    holders: &[Doc<model::User>],
    password: &str,
    code: Option<&str>,
) -> Result<Proven, Problem> {
    let Some(user) = find_by_password(app, holders, password).await? else {
        let detail = "wrong name or password: try again, or ask an admin for a new password";
        return Err(Problem::new(Code::InvalidCredentials, detail));
    };
    if !user.disabled.is_empty() {
        return Err(Problem::new(Code::Forbidden, "your account is disabled: ask an admin"));
    }
    if user.totp_secret().is_none() {
        return Ok(Proven { user, method: "password", factors: Factors::One });
    }
    let Some(code) = code else {
        let detail = "a code is missing: enter the one that your authenticator app shows, or a \
                      recovery code";
        return Err(Problem::new(Code::SecondFactorRequired, detail).of_field("code"));
    };
    let accepted = second_factor::accept(app, &user, code).await;
    let accepted = accepted.map_err(|error| error.into_problem(Code::InvalidCredentials))?;
    Ok(Proven { user, method: accepted.method(), factors: Factors::Two })
}

/// Returns the attempt of a signed-in user to prove who they are again.
pub(super) fn attempt<'a>(
    app: &App,
    user: &'a Doc<model::User>,
    address: Option<IpAddr>,
    headers: &'a HeaderMap,
) -> Attempt<'a> {
    let browser = cookie(headers, browser_cookie_name(app.https))
        .filter(|mark| auth::marked_user(&app.keys, mark) == Some(user.id()));
    Attempt { name: &user.name, address, browser }
}

/// Counts an attempt as a failure, unless there were too many; see [`auth::Limiter::admit`].
pub(super) fn admit(app: &App, attempt: &Attempt<'_>) -> Result<(), Problem> {
    app.limiter.admit(attempt, Instant::now()).map_err(|wait| {
        let seconds = wait.as_secs() + 1;
        let detail = format!(
            "too many failed sign-ins for this name or from this network: try again in {seconds} s, or \
             in a browser in which you have signed in before"
        );
        Problem { retry_after: Some(seconds), ..Problem::new(Code::TooManyAttempts, detail) }
    })
}

/// Returns which of these users has a password. Takes the same time if there are none.
async fn find_by_password(
    app: &App,
    users: &[Doc<model::User>],
    password: &str,
) -> Result<Option<Doc<model::User>>, Problem> {
    if users.is_empty() {
        verify(app, password, None).await?;
    }
    for user in users {
        if verify(app, password, user.password()).await? {
            return Ok(Some(user.clone()));
        }
    }
    Ok(None)
}

/// Returns whether a password matches a hash.
pub(super) async fn verify(app: &App, password: &str, hash: Option<&str>) -> Result<bool, Problem> {
    app.passwords.verify(password, hash).await.map_err(password_problem)
}

/// Returns the problem for a password that could not be hashed or verified.
pub(super) fn password_problem(error: PasswordError) -> Problem {
    match error {
        PasswordError::Busy => {
            Problem { retry_after: Some(5), ..Problem::new(Code::Busy, error.to_string()) }
        }
        PasswordError::Length => {
            Problem::new(Code::InvalidValue, error.to_string()).of_field("password")
        }
        error => {
            tracing::error!(%error, "hashing a password failed");
            Problem::internal()
        }
    }
}

/// Returns what to record about the client of a sign-in.
pub(super) fn client(method: &'static str, address: Option<IpAddr>, headers: &HeaderMap) -> Client {
    let browser = headers.get(header::USER_AGENT).and_then(|name| name.to_str().ok());
    Client {
        method,
        address: address.map(|address| address.to_canonical().to_string()).unwrap_or_default(),
        browser: browser.unwrap_or_default().to_owned(),
    }
}

/// Returns an error if the name of an API token is invalid.
pub(super) fn check_token_name(name: &str) -> Result<(), Problem> {
    let count = name.chars().count();
    if (1..=MAX_TOKEN_NAME_LEN).contains(&count) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(Problem::new(
        Code::InvalidName,
        format!("invalid token name: expected 1 to {MAX_TOKEN_NAME_LEN} printable characters"),
    ))
}

async fn with_token(
    app: &App,
    user: &Doc<model::User>,
    factors: Factors,
    name: String,
) -> Result<Response, Problem> {
    let expires = Some(Timestamp::now().plus(SIGN_IN_TOKEN_LIFETIME));
    let second_factor = factors == Factors::Two;
    let new = NewToken { name, scopes: ["all".to_owned()].into(), expires, second_factor };
    let author = Author::User(user.id().uuid());
    let created = auth::create_token(&app.keys, &app.replica, user, new, author).await;
    let (secret, committed) = created.map_err(token_problem)?;
    let mut shown = document_token(user);
    shown.extend(&committed.token());
    let body = SignedIn { user: to_api(app, user), token: Some(secret) };
    Ok(WithToken::new(Json(body), &CausalityToken::new(), &shown, None).into_response())
}

/// Returns the problem for an API token that could not be created.
pub(super) fn token_problem(error: auth::TokenError) -> Problem {
    match error {
        auth::TokenError::NoKey(error) => error.into(),
        auth::TokenError::Edit(error) => error.into(),
    }
}

/// Starts a session, and returns `body` with its cookie.
pub(super) async fn with_session(
    app: &App,
    user: &Doc<model::User>,
    factors: Factors,
    client: Client,
    body: impl IntoResponse,
) -> Result<Response, Problem> {
    app.restored.check(Some(user.id()))?;
    let now = Timestamp::now();
    let session = auth::start_session(&app.keys, user, factors, now)?;
    {
        let _guard = app.sign_ins.lock().await;
        auth::record_session(&app.replica, user, &session, client, now).await?;
    }
    let shown = document_token(user);
    let answer = WithToken::new(body, &CausalityToken::new(), &shown, Some(app.https));
    let mut response = answer.into_response();
    let mark = auth::mark_browser(&app.keys, user.id())?;
    let cookies = [session_cookie(Some(&session), app.https), browser_cookie(&mark, app.https)];
    for cookie in cookies.into_iter().flatten() {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    Ok(response)
}

/// Signs out: ends the browser's session, and closes every terminal and connection opened with it.
#[utoipa::path(post, path = "/sign-out", tag = "sessions", responses((status = 204)), security(()))]
pub(super) async fn sign_out(
    State(app): State<App>,
    headers: HeaderMap,
    _: FromOwnPages,
) -> Response {
    // A valid signature is not enough: a removed server could sign any number of sessions, and end
    // those of its choice.
    let caller = Caller::identify(&app, &headers).await;
    if let Ok(Credential::Session { user, until, id, .. }) = caller.map(|caller| caller.credential)
    {
        let id = auth::session_id(id);
        let ended = auth::end_session(&app.replica, user, id, until, Timestamp::now()).await;
        if let Err(error) = ended {
            // The browser still deletes its cookie.
            tracing::warn!(%user, %error, "ending a session failed");
        }
    }
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    // Without scripts, the page submits a form and expects a page in return.
    let form = accept.is_some_and(|accept| accept.contains("text/html"));
    let mut response = if form {
        Redirect::to("/sign-in").into_response()
    } else {
        StatusCode::NO_CONTENT.into_response()
    };
    for cookie in
        [session_cookie(None, app.https), Some(clear_seen_cookie(app.https))].into_iter().flatten()
    {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns the caller's account.
#[utoipa::path(get, path = "/me", tag = "sessions", responses((status = 200, body = User)))]
pub(super) async fn me(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<User>>, Problem> {
    let user = caller_document(&app, &caller)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}

/// Changes the caller's account.
#[utoipa::path(
    patch, path = "/me", tag = "sessions", request_body = EditMe, responses((status = 200, body = User))
)]
pub(super) async fn edit_me(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<EditMe>,
) -> Result<WithToken<Json<User>>, Problem> {
    permissions::check(&caller, Action::Account)?;
    if let Some(zone) = wanted.time_zone {
        if !zone.is_empty() && jiff::tz::TimeZone::get(&zone).is_err() {
            return Err(Problem::new(
                Code::InvalidValue,
                format!("invalid time zone `{zone}`: expected a name such as Europe/Athens or UTC"),
            ));
        }
        let edit = app.replica.edit(caller.user, caller.author(), move |edit| {
            edit.set(model::User::time_zone, zone);
            Ok(())
        });
        edit.await?;
    }
    let user = caller_document(&app, &caller)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}

/// Returns the document of the caller's account.
pub(super) fn caller_document(app: &App, caller: &Caller) -> Result<Doc<model::User>, Problem> {
    let gone = || Problem::new(Code::Unauthenticated, "your account was deleted: ask an admin");
    app.replica.get(caller.user).ok_or_else(gone)
}

#[derive(Deserialize)]
pub(super) struct LinkCode {
    #[serde(default)]
    code: String,
}

/// `GET /sign-in/link`: signs a user in with the code of a link.
pub(super) async fn link(
    State(app): State<App>,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    QueryParams(link): QueryParams<LinkCode>,
) -> Response {
    let user = match auth::read_link(&app.keys, &app.replica, &link.code) {
        Ok(user) => user,
        Err(_) => {
            return pages::bad_link(
                &app,
                "It has expired, or belongs to another cluster. To create a new one, run \
                 `knot-server admin NAME` on a server.",
            );
        }
    };
    tracing::info!(user = %user.id(), "signed in with a link");
    let client = client("link", address, &headers);
    // Only the operator of a server can create such a link.
    let signed_in = with_session(&app, &user, Factors::Two, client, Redirect::to("/"));
    let mut response = match signed_in.await {
        Ok(response) => response,
        Err(problem) => return problem.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Rejects requests that a page of another site makes a browser send, even without a session.
/// Otherwise such a page could sign its visitor in as another user.
pub(super) struct FromOwnPages;

impl axum::extract::FromRequestParts<App> for FromOwnPages {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        same_origin(&parts.headers, host(parts), app.https, OriginCheck::NoContradiction)
            .map(|()| Self)
    }
}
