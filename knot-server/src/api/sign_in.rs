//! Signing in and out, and the caller's own account.

pub(crate) mod code;
pub(super) mod passkey;

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
};
use knot_api::{EditMe, SignIn, SignedIn, User};
use knot_core::{
    clock::Timestamp,
    id::Author,
    model,
    replica::{CausalityToken, Doc},
};

use super::users::to_api;
use crate::{
    access::{
        Caller,
        lookup::caller_document,
        permissions::{self, Action},
    },
    accounts::{
        sign_in::{Proven, admit, client, prove},
        tokens::{check_token_name, token_problem},
        users,
    },
    app::App,
    auth::{
        self, Attempt, Credential, Factors, NewToken,
        cookies::{browser_cookie_name, cookie, session_cookie},
    },
    http::{
        body::{Body, MAX_ANONYMOUS_SIZE},
        causality::{self, WithToken, clear_seen_cookie, document_token},
        extract::{ClientAddress, FromOwnPages},
        session::with_session,
    },
    problem::{Code, Problem},
};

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
