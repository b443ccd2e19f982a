//! The second step of a sign-in that an identity provider has confirmed: the code of the user's
//! authenticator app.

use axum::{extract::State, http::HeaderMap, response::Response};
use knot_api::{ConfirmSecondFactor, SignedIn};
use knot_server_http::http::body::{Body, MAX_ANONYMOUS_SIZE};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    sign_in::{self, CONFIRMED},
};
use knot_server_state::{access::admission::FromOwnPages, app::App, problem::Problem};

use super::signed_in;
use crate::api::endpoint::handlers;

handlers! {
    /// Completes a sign-in at an identity provider with the user's second factor. The response sets a
    /// session cookie.
    SIGN_IN_WITH_CODE => enter {
        request_body = ConfirmSecondFactor,
        responses((status = 200, body = SignedIn)),
        security(()),
    }
}

async fn enter(
    State(app): State<App>,
    client: ClientInfo,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let proven = sign_in::with_code(&app, &client, CONFIRMED.read(&app, &headers), &code).await?;
    let mut response = signed_in(&app, &proven, &client).await?;
    if let Some(cookie) = CONFIRMED.clear(&app) {
        response.headers_mut().append(axum::http::header::SET_COOKIE, cookie);
    }
    Ok(response)
}
