//! The caller's passkeys.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use knot_api::{AddPasskey, PasskeyOptions};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{body::Body, causality::WithToken, extract::PathParam};
use knot_server_rules::accounts::{passkeys, sealed_cookie::SealedCookie};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::users::credentials::show_passkey;

const COOKIE: SealedCookie<'_> =
    SealedCookie { name: "new_passkey", lifetime: Duration::from_secs(5 * 60) };

/// Begins to add a passkey to the caller's account.
///
/// A passkey counts as two factors. So if it gives the caller administrative permissions, the current
/// session must have begun with a second factor, or with a link from an admin.
#[utoipa::path(
    get, path = "/me/passkeys/options", tag = "account",
    responses((status = 200, body = PasskeyOptions))
)]
pub(in crate::api) async fn begin(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Response>, Problem> {
    let user = passkeys::check_may_add(&app, &caller)?;
    let (options, state) = passkeys::begin_adding(&app, &user)?;
    let cookie = COOKIE.store(&app, &state)?;
    let response = ([(header::SET_COOKIE, cookie)], Json(PasskeyOptions { options }));
    Ok(caller.answer(response.into_response(), &CausalityToken::new()))
}

/// Adds a passkey to the caller's account, with the answer of the caller's authenticator.
#[utoipa::path(
    post, path = "/me/passkeys", tag = "account", request_body = AddPasskey,
    responses((status = 201, body = knot_api::Passkey))
)]
pub(in crate::api) async fn add(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<AddPasskey>,
) -> Result<WithToken<(StatusCode, Json<knot_api::Passkey>)>, Problem> {
    let state = COOKIE.read(&app, &headers);
    let (id, passkey, committed) = passkeys::add(&app, &caller, wanted, state).await?;
    Ok(caller.answer((StatusCode::CREATED, Json(show_passkey(&id, &passkey))), &committed.token()))
}

/// Removes a passkey of the caller. If it has scopes or an expiry, the sessions that began with it
/// end too.
#[utoipa::path(
    delete, path = "/me/passkeys/{id}", tag = "account", responses((status = 204)),
    params(("id" = String, Path, description = "The passkey's id."))
)]
pub(in crate::api) async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(id): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let committed = passkeys::remove_own(&app, &caller, id).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}
