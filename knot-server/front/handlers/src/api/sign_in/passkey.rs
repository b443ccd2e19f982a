//! Signing in with a passkey. The first request gets a random challenge, and the second one contains
//! the answer of the user's authenticator.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use knot_api::{PasskeyAnswer, PasskeyOptions, SignedIn};
use knot_server_http::http::body::{Body, MAX_ANONYMOUS_SIZE};
use knot_server_rules::accounts::{
    attempts::ClientInfo, passkeys, sealed_cookie::SealedCookie, sign_in,
};
use knot_server_state::{
    access::admission::FromOwnPages,
    app::{App, causality},
    problem::{Code, Problem},
};

use super::signed_in;
use crate::api::endpoint::handlers;

handlers! {
    /// Begins a sign-in with a passkey.
    BEGIN_PASSKEY_SIGN_IN => begin {
        responses((status = 200, body = PasskeyOptions)),
        security(()),
    }

    /// Signs a user in with a passkey. The response sets a session cookie.
    SIGN_IN_WITH_PASSKEY => finish {
        request_body = PasskeyAnswer,
        responses((status = 200, body = SignedIn)),
        security(()),
    }
}

const COOKIE: SealedCookie<'_> =
    SealedCookie { name: "passkey", lifetime: Duration::from_secs(2 * 60) };

async fn begin(State(app): State<App>) -> Result<Response, Problem> {
    let (options, state) = passkeys::begin_sign_in(&app)?;
    let no_store = HeaderValue::from_static("no-store");
    let headers =
        [(header::SET_COOKIE, COOKIE.store(&app, &state)?), (header::CACHE_CONTROL, no_store)];
    Ok((headers, Json(PasskeyOptions { options })).into_response())
}

async fn finish(
    State(app): State<App>,
    client: ClientInfo,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(PasskeyAnswer { answer }): Body<PasskeyAnswer, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    // The account or its passkey may be new to this server.
    causality::check()?;
    let state = COOKIE.read(&app, &headers).ok_or_else(|| {
        let detail = "this sign-in took too long, or did not begin in this browser: try again";
        Problem::new(Code::InvalidCredentials, detail)
    })?;
    let proven = sign_in::with_passkey(&app, &client, state, answer).await?;
    let mut response = signed_in(&app, &proven, &client).await?;
    if let Some(cookie) = COOKIE.clear(&app) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    Ok(response)
}
