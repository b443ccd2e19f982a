//! The second step of a sign-in that an identity provider has confirmed: the code of the user's
//! authenticator app.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse as _, Redirect, Response},
};
use knot_api::{ConfirmSecondFactor, SignedIn};
use knot_core::{
    id::Id,
    model::{Basis, User},
    replica::Doc,
};
use serde::{Deserialize, Serialize};

use crate::{
    accounts::{
        sealed_cookie::SealedCookie,
        second_factor,
        sign_in::{admit, attempt, client},
    },
    api::users::to_api,
    app::App,
    auth::Factors,
    http::{
        body::{Body, MAX_ANONYMOUS_SIZE},
        extract::{ClientAddress, FromOwnPages},
        session::with_session,
    },
    problem::{Code, Problem},
};

const COOKIE: SealedCookie<'_> =
    SealedCookie { name: "confirmed", lifetime: Duration::from_secs(5 * 60) };

/// A user whom a provider has identified, and who still has to enter a code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Confirmed {
    user: Id<User>,
    basis: Basis,
    /// The page to open afterwards.
    pub(crate) next: String,
}

/// Returns whom a provider has identified in this browser, if a code is still missing.
pub(crate) fn confirmed(app: &App, headers: &HeaderMap) -> Option<Confirmed> {
    COOKIE.read(app, headers)
}

/// Sends the browser to the page that asks for the code.
pub(crate) fn ask(app: &App, user: &Doc<User>, next: String) -> Result<Response, Problem> {
    let confirmed = Confirmed { user: user.id(), basis: user.session_basis(), next };
    let cookie = COOKIE.store(app, &confirmed)?;
    let mut response = Redirect::to("/sign-in/code").into_response();
    response.headers_mut().append(axum::http::header::SET_COOKIE, cookie);
    // The sign-in is not complete, so the activity log leaves it out.
    response.extensions_mut().insert(Code::SecondFactorRequired);
    Ok(response)
}

/// Completes a sign-in at an identity provider with the user's second factor. The response sets a
/// session cookie.
#[utoipa::path(
    post, path = "/sign-in/code", tag = "sessions", request_body = ConfirmSecondFactor,
    responses((status = 200, body = SignedIn)), security(())
)]
pub(in crate::api) async fn enter(
    State(app): State<App>,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let expired = || {
        let detail = "this sign-in took too long, or did not begin in this browser: sign in again";
        Problem::new(Code::InvalidLink, detail)
    };
    let confirmed = confirmed(&app, &headers).ok_or_else(expired)?;
    let user = app.replica.get(confirmed.user).ok_or_else(expired)?;
    if user.session_basis() != confirmed.basis || !user.disabled.is_empty() {
        return Err(expired());
    }
    let attempt = attempt(&app, &user, address, &headers);
    admit(&app, &attempt)?;
    let accepted = second_factor::accept(&app, &user, &code).await;
    let accepted = accepted.map_err(|error| error.into_problem(Code::InvalidCredentials));
    if !accepted.as_ref().is_err_and(|problem| problem.code == Code::InvalidCredentials) {
        app.limiter.forgive(&attempt);
    }
    accepted?;
    tracing::info!(user = %user.id(), ?address, "signed in with a provider and a code");
    let client = client("openid", address, &headers);
    let body = Json(SignedIn { user: to_api(&app, &user), token: None });
    let mut response = with_session(&app, &user, Factors::Two, client, body).await?;
    if let Some(cookie) = COOKIE.clear(&app) {
        response.headers_mut().append(axum::http::header::SET_COOKIE, cookie);
    }
    Ok(response)
}
