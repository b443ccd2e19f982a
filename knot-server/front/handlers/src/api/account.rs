//! The caller's own credentials: sessions, API tokens and the password.
//!
//! An API token can use these routes only with the scope `account`. Otherwise, a stolen token could
//! create another one that may do more.

mod passkeys;
mod password;
mod second_factor;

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
use crate::api::endpoint::handlers;

handlers! {
    mod passkeys, password, second_factor;

    /// Returns everything with which the caller can sign in, except the password.
    LIST_MY_CREDENTIALS => list { responses((status = 200, body = Credentials)) }

    /// Ends one of the caller's sessions, and what was opened with it.
    END_MY_SESSION => end_session { responses((status = 204)) }

    /// Ends all of the caller's sessions in browsers. API tokens and SSH keys stay valid.
    SIGN_OUT_EVERYWHERE => sign_out_everywhere { responses((status = 204)) }

    /// Creates an API token, with which a program acts for the caller.
    ///
    /// The scopes limit what it may be used for. They cannot exceed what the caller may do with the
    /// credential of this request. A confined token has no scopes, and can only use the spaces that it creates.
    CREATE_TOKEN => create_token {
        request_body = CreateToken,
        responses((status = 201, body = CreatedToken)),
    }

    /// Deletes one of the caller's API tokens. Servers reject it as soon as they learn of it.
    DELETE_MY_TOKEN => delete_token { responses((status = 204)) }

    /// Returns the limits of the confined token that sends this request. Any other credential gets 404.
    GET_CONFINEMENT => confinement { responses((status = 200, body = Confinement)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<Credentials>>, Problem> {
    let user = own_account(&app, &caller)?;
    Ok(credentials::answer(&app, &caller, &user))
}

async fn end_session(
    State(app): State<App>,
    caller: Caller,
    PathParam(session): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    credentials::end_session_of(&app, &caller, &user, &session).await
}

async fn sign_out_everywhere(State(app): State<App>, caller: Caller) -> Result<Response, Problem> {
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

async fn create_token(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateToken>,
) -> Result<WithToken<(StatusCode, Json<CreatedToken>)>, Problem> {
    let (secret, committed) = tokens::create(&app, &caller, wanted).await?;
    let token = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    let body = CreatedToken { token: show_token(&app, &token), secret };
    Ok(caller.answer((StatusCode::CREATED, Json(body)), &committed.token()))
}

async fn delete_token(
    State(app): State<App>,
    caller: Caller,
    PathParam(token): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    credentials::delete_token_of(&app, &caller, &user, &token).await
}

async fn confinement(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<Confinement>>, Problem> {
    let detail = "this is not a confined token: create one with `knot token create NAME --confined --template TEMPLATE`";
    let token =
        &caller.confinement.as_ref().ok_or_else(|| Problem::new(Code::NotFound, detail))?.token;
    Ok(caller.answer(Json(show_confinement(&app, token)), &document_token(token)))
}
