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
use knot_server_monitoring::activity::notes::{note, object};
use knot_server_rules::accounts::{passkeys, sealed_cookie::SealedCookie};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::users::credentials::show_passkey;

use crate::api::endpoint::handlers;

handlers! {
    /// Begins to add a passkey to the caller's account.
    ///
    /// A passkey counts as two factors. So if it gives the caller administrative permissions, the current
    /// session must have begun with a second factor, or with a link from an admin.
    BEGIN_PASSKEY => begin { responses((status = 200, body = PasskeyOptions)) }

    /// Adds a passkey to the caller's account, with the answer of the caller's authenticator.
    ADD_PASSKEY => add {
        request_body = AddPasskey,
        responses((status = 201, body = knot_api::Passkey)),
    }

    /// Removes a passkey of the caller. If it has scopes or an expiry, the sessions that began with it
    /// end too.
    REMOVE_MY_PASSKEY => remove { responses((status = 204)) }
}

const COOKIE: SealedCookie<'_> =
    SealedCookie { name: "new_passkey", lifetime: Duration::from_secs(5 * 60) };

async fn begin(State(app): State<App>, caller: Caller) -> Result<WithToken<Response>, Problem> {
    let user = passkeys::check_may_add(&app, &caller)?;
    let (options, state) = passkeys::begin_adding(&app, &user)?;
    let cookie = COOKIE.store(&app, &state)?;
    let response = ([(header::SET_COOKIE, cookie)], Json(PasskeyOptions { options }));
    Ok(caller.answer(response.into_response(), &CausalityToken::new()))
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<AddPasskey>,
) -> Result<WithToken<(StatusCode, Json<knot_api::Passkey>)>, Problem> {
    let state = COOKIE.read(&app, &headers);
    let (id, passkey, committed) = passkeys::add(&app, &caller, wanted, state).await?;
    note(|notes| notes.about.push(object("passkey", id.clone(), &passkey.label)));
    Ok(caller.answer((StatusCode::CREATED, Json(show_passkey(&id, &passkey))), &committed.token()))
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(id): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let committed = passkeys::remove_own(&app, &caller, id).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}
