//! The caller's own credentials: sessions, API tokens and the password.
//!
//! An API token can use these routes only with the scope `account`. Otherwise, a stolen token could
//! create another one that may do more.

pub(super) mod passkeys;
pub(super) mod password;
pub(super) mod second_factor;

use axum::{
    Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use knot_api::{Confinement, CreateToken, CreatedToken, Credentials};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
};
use knot_server_rules::accounts::{tokens, users};
use knot_server_state::{
    access::{Caller, lookup::own_account},
    app::App,
    auth::cookies::session_cookie,
    problem::{Code, Problem},
};
use knot_server_views::users::credentials::{show_confinement, show_token};

use super::users::credentials;

/// Returns everything with which the caller can sign in, except the password.
#[utoipa::path(
    get, path = "/me/credentials", tag = "account", responses((status = 200, body = Credentials))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<Credentials>>, Problem> {
    let user = own_account(&app, &caller)?;
    Ok(credentials::answer(&app, &caller, &user))
}

/// Ends one of the caller's sessions, and what was opened with it.
#[utoipa::path(
    delete, path = "/me/sessions/{id}", tag = "account", responses((status = 204)),
    params(("id" = String, Path, description = "The session's id."))
)]
pub(super) async fn end_session(
    State(app): State<App>,
    caller: Caller,
    PathParam(session): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    credentials::end_session_of(&app, &caller, &user, &session).await
}

/// Ends all of the caller's sessions in browsers. API tokens and SSH keys stay valid.
#[utoipa::path(
    post, path = "/me/sign-out-everywhere", tag = "account", responses((status = 204))
)]
pub(super) async fn sign_out_everywhere(
    State(app): State<App>,
    caller: Caller,
) -> Result<Response, Problem> {
    let user = own_account(&app, &caller)?.id();
    let committed = users::sign_out_everywhere(&app.replica, user, caller.author()).await?;
    tracing::info!(%user, "signed out everywhere");
    let answer = caller.answer(StatusCode::NO_CONTENT, &committed.token());
    let mut response = answer.into_response();
    if caller.is_browser()
        && let Some(cookie) = session_cookie(None, app.https)
    {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    Ok(response)
}

/// Creates an API token, with which a program acts for the caller.
///
/// The scopes limit what it may be used for. They cannot exceed what the caller may do with the
/// credential of this request. A confined token has no scopes, and can only use the spaces that it creates.
#[utoipa::path(
    post, path = "/me/tokens", tag = "account", request_body = CreateToken,
    responses((status = 201, body = CreatedToken))
)]
pub(super) async fn create_token(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateToken>,
) -> Result<WithToken<(StatusCode, Json<CreatedToken>)>, Problem> {
    let (secret, committed) = tokens::create(&app, &caller, wanted).await?;
    let token = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    let body = CreatedToken { token: show_token(&app, &token), secret };
    Ok(caller.answer((StatusCode::CREATED, Json(body)), &committed.token()))
}

/// Deletes one of the caller's API tokens. Servers reject it as soon as they learn of it.
#[utoipa::path(
    delete, path = "/me/tokens/{id}", tag = "account", responses((status = 204)),
    params(("id" = String, Path, description = "The token's id."))
)]
pub(super) async fn delete_token(
    State(app): State<App>,
    caller: Caller,
    PathParam(token): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    credentials::delete_token_of(&app, &caller, &user, &token).await
}

/// Returns the limits of the confined token that sends this request. Any other credential gets 404.
#[utoipa::path(get, path = "/me/confinement", tag = "account", responses((status = 200, body = Confinement)))]
pub(super) async fn confinement(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<Confinement>>, Problem> {
    let detail = "this is not a confined token: create one with `knot token create NAME --confined --template TEMPLATE`";
    let token =
        &caller.confinement.as_ref().ok_or_else(|| Problem::new(Code::NotFound, detail))?.token;
    Ok(caller.answer(Json(show_confinement(&app, token)), &document_token(token)))
}
