//! Gives a browser the cookies of a new session.

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    sessions::{self, Proven, Started},
};
use knot_server_state::{
    app::App,
    auth::cookies::{browser_cookie, session_cookie},
    problem::Problem,
};

use super::causality::{WithToken, document_token};

/// Starts a session, and returns `body` with its cookie.
pub async fn with_session(
    app: &App,
    proven: &Proven,
    client: &ClientInfo,
    body: impl IntoResponse,
) -> Result<Response, Problem> {
    let Started { session, mark } = sessions::start(app, proven, client).await?;
    let shown = document_token(proven.user());
    let answer = WithToken::new(body, &shown, true);
    let mut response = answer.into_response();
    let cookies = [session_cookie(Some(&session), app.https), browser_cookie(&mark, app.https)];
    for cookie in cookies.into_iter().flatten() {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    Ok(response)
}
