//! Signing in at an identity provider. The browser goes there, and returns with a code.

use std::time::Duration;

use axum::{
    extract::State,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse as _, Redirect, Response},
};
use knot_server_http::http::{
    extract::{PathParam, QueryParams},
    session::with_session,
};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    provider_accounts::registration,
    providers::{self, CALLBACK, problem},
    sealed_cookie::SealedCookie,
    sign_in::{self, CONFIRMED, Confirmed, Identified},
};
use knot_server_state::{
    app::App,
    auth::openid::{Begun, OpenIdError},
    problem::{Code, Problem},
};
use serde::{Deserialize, Serialize};

use super::Next;
use crate::error;

/// How long a user may take at the provider.
const LIFETIME: Duration = Duration::from_secs(10 * 60);

/// A sign-in that waits for the user to come back.
#[derive(Serialize, Deserialize)]
struct Away {
    begun: Begun,
    /// The page to open afterwards.
    next: String,
}

/// Each sign-in has a cookie of its own, so that users can begin several.
fn cookie_name(state: &str) -> String {
    let start = state.chars().filter(char::is_ascii_alphanumeric).take(12);
    format!("openid_{}", start.collect::<String>())
}

/// `GET /sign-in/with/{provider}`: sends the browser to an identity provider.
pub(crate) async fn begin(
    State(app): State<App>,
    PathParam(provider): PathParam,
    QueryParams(next): QueryParams<Next>,
) -> Response {
    let next = next.path();
    let begun = async {
        let registration = registration(&app, &providers::find(&app, &provider)?)?;
        let redirect_uri = format!("{}{CALLBACK}", app.address());
        let begun = app.openid.begin(&registration, redirect_uri).await;
        let (address, begun) = begun.map_err(problem)?;
        let name = cookie_name(&begun.state);
        let cookie = SealedCookie { name: &name, lifetime: LIFETIME };
        let away = Away { begun, next: next.to_string() };
        Ok::<_, Problem>((address, cookie.store(&app, &away)?))
    };
    match begun.await {
        Ok((address, cookie)) => {
            let mut response = Redirect::to(&address).into_response();
            let headers = response.headers_mut();
            headers.insert(header::SET_COOKIE, cookie);
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            response
        }
        Err(problem) => {
            tracing::info!(cause = problem.detail, "sign-in with a provider did not begin");
            error::not_signed_in(&app, problem)
        }
    }
}

/// The query with which a provider sends a user back.
#[derive(Deserialize)]
pub(crate) struct Answer {
    #[serde(default)]
    state: String,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// `GET /sign-in/callback`: signs in a user whom an identity provider has sent back. Any server can
/// do this, not only the one at which the sign-in began.
pub(crate) async fn callback(
    State(app): State<App>,
    client: ClientInfo,
    headers: HeaderMap,
    QueryParams(answer): QueryParams<Answer>,
) -> Response {
    let name = cookie_name(&answer.state);
    let cookie = SealedCookie { name: &name, lifetime: LIFETIME };
    // A browser without the cookie did not begin this sign-in. An attacker may want its user to work in
    // another account without noticing.
    let away = cookie.read(&app, &headers).filter(|away: &Away| away.begun.state == answer.state);
    let finished = async {
        let away = away.ok_or_else(|| {
            let detail =
                "this sign-in did not begin in this browser, or took too long: sign in again";
            Problem::new(Code::InvalidLink, detail)
        })?;
        let Some(authorization) = answer.code else {
            let why = answer.error_description.or(answer.error).unwrap_or_default();
            let why = why.chars().filter(|c| !c.is_control()).take(200).collect();
            return Err(problem(OpenIdError::NotConfirmed(why)));
        };
        match sign_in::with_provider(&app, &client, away.begun, authorization, &away.next).await? {
            Identified::Proven(proven) => {
                with_session(&app, &proven, &client, Redirect::to(&away.next)).await
            }
            Identified::NeedsCode(confirmed) => ask_for_code(&app, &confirmed),
        }
    };
    let mut response = match finished.await {
        Ok(response) => response,
        Err(problem) => {
            tracing::info!(
                address = ?client.address,
                code = problem.code.as_str(),
                cause = problem.detail,
                "sign-in with a provider failed"
            );
            error::not_signed_in(&app, problem)
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Some(cookie) = cookie.clear(&app) {
        headers.append(header::SET_COOKIE, cookie);
    }
    response
}

/// Sends the browser to the page that asks for the code.
fn ask_for_code(app: &App, confirmed: &Confirmed) -> Result<Response, Problem> {
    let cookie = CONFIRMED.store(app, confirmed)?;
    let mut response = Redirect::to("/sign-in/code").into_response();
    response.headers_mut().append(header::SET_COOKIE, cookie);
    // The sign-in is not complete, so the activity log leaves it out.
    response.extensions_mut().insert(Code::SecondFactorRequired);
    Ok(response)
}
