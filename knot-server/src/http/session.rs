//! Gives a browser the cookies of a new session.

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use knot_core::{
    clock::Timestamp,
    model,
    replica::{CausalityToken, Doc},
};

use super::causality::{WithToken, document_token};
use crate::{
    app::App,
    auth::{
        self, Client, Factors,
        cookies::{browser_cookie, session_cookie},
    },
    problem::Problem,
};

/// Starts a session, and returns `body` with its cookie.
pub(crate) async fn with_session(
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
