//! Setting up and removing the caller's second factor.

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use knot_api::{ConfirmSecondFactor, RecoveryCodes, SetUpSecondFactor};
use knot_server_http::http::{body::Body, causality::WithToken, session::with_session};
use knot_server_rules::accounts::{attempts::ClientInfo, authenticator};
use knot_server_state::{access::Caller, app::App, problem::Problem};

use crate::api::endpoint::handlers;

handlers! {
    /// Sets up an authenticator app as the caller's second factor.
    ///
    /// From then on, signing in requires a code. A browser gets a new session, which counts as one with a
    /// second factor. If that gives the caller administrative permissions, the current session must have
    /// begun with a link from an admin: otherwise, a stolen password would suffice.
    SET_UP_SECOND_FACTOR => set_up {
        request_body = SetUpSecondFactor,
        responses((status = 200, body = RecoveryCodes)),
    }

    /// Removes the caller's second factor. Roles that require one then count only in sessions that began
    /// with it, and in their API tokens and SSH keys.
    REMOVE_SECOND_FACTOR => remove { request_body = ConfirmSecondFactor, responses((status = 204)) }

    /// Replaces the caller's recovery codes.
    RENEW_RECOVERY_CODES => renew_codes {
        request_body = ConfirmSecondFactor,
        responses((status = 200, body = RecoveryCodes)),
    }
}

async fn set_up(
    State(app): State<App>,
    caller: Caller,
    client: ClientInfo,
    Body(SetUpSecondFactor { secret, code }): Body<SetUpSecondFactor>,
) -> Result<Response, Problem> {
    let (codes, committed, renewed) =
        authenticator::set_up(&app, &caller, &client, &secret, &code).await?;
    match renewed {
        Some(proven) => with_session(&app, &proven, &client, Json(codes)).await,
        None => Ok(caller.answer(Json(codes), &committed.token()).into_response()),
    }
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    client: ClientInfo,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor>,
) -> Result<WithToken<StatusCode>, Problem> {
    let committed = authenticator::remove(&app, &caller, &client, &code).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

async fn renew_codes(
    State(app): State<App>,
    caller: Caller,
    client: ClientInfo,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor>,
) -> Result<WithToken<Json<RecoveryCodes>>, Problem> {
    let (codes, committed) = authenticator::renew_codes(&app, &caller, &client, &code).await?;
    Ok(caller.answer(Json(codes), &committed.token()))
}
