//! Setting one's own password: with the current one, or with a link from an admin.

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
};
use knot_api::{AcceptInvitation, ChangePassword, SignedIn};
use knot_server_http::http::{
    body::{Body, MAX_ANONYMOUS_SIZE},
    causality::{WithToken, document_token},
    idempotency::idempotency_key,
    session::with_session,
};
use knot_server_rules::accounts::{
    attempts::ClientInfo,
    passwords::{self, Chosen},
};
use knot_server_state::{
    access::{Caller, admission::FromOwnPages},
    app::{App, causality},
    problem::Problem,
};
use knot_server_views::users::to_api;

use crate::api::endpoint::handlers;
use crate::api::sign_in::signed_in;

handlers! {
    /// Changes the caller's password. Ends all other sessions and all API tokens; SSH keys stay valid.
    ///
    /// A browser gets a new session. Programs must sign in again.
    CHANGE_PASSWORD => change { request_body = ChangePassword, responses((status = 204)) }

    /// Sets the password of the user with a password link, and signs the user in.
    ///
    /// If the user has an authenticator app, the response begins no session: sign in with the new password
    /// and a code. Roles that require a second factor count only after a sign-in with one.
    ACCEPT_INVITATION => accept {
        request_body = AcceptInvitation,
        responses((status = 200, body = SignedIn)),
        security(()),
        params((
            "idempotency-key" = Option<String>, Header,
            description = "Makes the request safe to retry, through any server. For example a \
                           UUID."
        )),
    }
}

async fn change(
    State(app): State<App>,
    caller: Caller,
    client: ClientInfo,
    Body(ChangePassword { current, new }): Body<ChangePassword>,
) -> Result<Response, Problem> {
    let (committed, renewed) = passwords::change(&app, &caller, &client, &current, &new).await?;
    match renewed {
        Some(proven) => with_session(&app, &proven, &client, StatusCode::NO_CONTENT).await,
        None => Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()).into_response()),
    }
}

async fn accept(
    State(app): State<App>,
    client: ClientInfo,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(request): Body<AcceptInvitation, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let AcceptInvitation { code, password } = request;
    app.restored.check(None)?;
    causality::check()?;
    let key = idempotency_key(&headers)?;
    match passwords::accept_link(&app, &client, &code, &password, key).await? {
        Chosen::Proven(proven) => signed_in(&app, &proven, &client).await,
        Chosen::NeedsCode(user) => {
            let body = Json(SignedIn { user: to_api(&app, &user), token: None, temporary: false });
            Ok(WithToken::new(body, &document_token(&user), true).into_response())
        }
    }
}
