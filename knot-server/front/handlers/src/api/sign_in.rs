//! Signing in and out, and the caller's own account.

mod code;
mod command;
mod passkey;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
};
use knot_api::{EditMe, SignIn, SignedIn, User};
use knot_server_http::http::{
    body::{Body, MAX_ANONYMOUS_SIZE},
    causality::{WithToken, clear_cookies, document_token},
    session::with_session,
};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    sessions::{self, Proven},
    sign_in, tokens, users,
};
use knot_server_state::{
    access::{Caller, admission::FromOwnPages, lookup::caller_document},
    app::{App, causality},
    auth::cookies::session_cookie,
    problem::Problem,
};
use knot_server_views::users::to_api;

use crate::api::endpoint::handlers;

handlers! {
    mod code, command, passkey;

    /// Signs a user in.
    ///
    /// The response sets a session cookie, or contains an API token if the request names one. If the user
    /// has a second factor, a request without a code fails with `second_factor_required`.
    SIGN_IN => sign_in {
        request_body = SignIn,
        responses((status = 200, body = SignedIn)),
        security(()),
    }

    /// Signs out: ends the browser's session, and closes every terminal and connection opened with it.
    SIGN_OUT => sign_out { responses((status = 204)), security(()) }

    /// Returns the caller's account.
    GET_ACCOUNT => me { responses((status = 200, body = User)) }

    /// Changes the caller's account.
    CHANGE_ACCOUNT => edit_me { request_body = EditMe, responses((status = 200, body = User)) }
}

async fn sign_in(
    State(app): State<App>,
    client: ClientInfo,
    _: FromOwnPages,
    Body(request): Body<SignIn, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let SignIn { user: name, password, code, token_name } = request;
    if let Some(token_name) = &token_name {
        tokens::check_name(token_name)?;
    }
    // The account or its password may be new to this server.
    causality::check()?;
    let proven = sign_in::with_password(&app, &client, &name, &password, code.as_deref()).await?;
    let Some(token_name) = token_name else { return signed_in(&app, &proven, &client).await };
    let (secret, committed) = tokens::for_sign_in(&app, &proven, token_name).await?;
    let mut shown = document_token(proven.user());
    committed.iter().for_each(|committed| shown.extend(&committed.token()));
    let temporary = committed.is_none();
    let body = SignedIn { user: to_api(&app, proven.user()), token: Some(secret), temporary };
    Ok(WithToken::new(Json(body), &shown, false).into_response())
}

/// Starts a session, and returns the response to a sign-in.
pub(super) async fn signed_in(
    app: &App,
    proven: &Proven,
    client: &ClientInfo,
) -> Result<Response, Problem> {
    let body = SignedIn { user: to_api(app, proven.user()), token: None, temporary: false };
    with_session(app, proven, client, Json(body)).await
}

async fn sign_out(State(app): State<App>, headers: HeaderMap, _: FromOwnPages) -> Response {
    if let Ok(caller) = Caller::identify(&app, &headers).await {
        sessions::sign_out(&app, &caller).await;
    }
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    // Without scripts, the page submits a form and expects a page in return.
    let form = accept.is_some_and(|accept| accept.contains("text/html"));
    let mut response = if form {
        Redirect::to("/sign-in").into_response()
    } else {
        StatusCode::NO_CONTENT.into_response()
    };
    for cookie in session_cookie(None, app.https).into_iter().chain(clear_cookies(app.https)) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

async fn me(State(app): State<App>, caller: Caller) -> Result<WithToken<Json<User>>, Problem> {
    let user = caller_document(&app, &caller)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}

async fn edit_me(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<EditMe>,
) -> Result<WithToken<Json<User>>, Problem> {
    users::edit_own(&app, &caller, wanted).await?;
    let user = caller_document(&app, &caller)?;
    Ok(caller.answer(Json(to_api(&app, &user)), &document_token(&user)))
}
