//! Signing a program in through a browser.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{ApproveCommand, CommandCode, CommandToken, RedeemCommandCode};
use knot_server_http::http::{
    body::{Body, MAX_ANONYMOUS_SIZE},
    causality::WithToken,
};
use knot_server_rules::accounts::command_sign_in;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use crate::api::endpoint::handlers;

handlers! {
    /// Creates an API token for a program that has sent the caller to the page `/sign-in/command`.
    ///
    /// The token may do what the caller may, for 90 days. The response contains it only as a code.
    APPROVE_COMMAND => approve {
        request_body = ApproveCommand,
        responses((status = 201, body = CommandCode)),
    }

    /// Exchanges a code of `POST /me/command-codes` for its API token. It changes nothing, so you can
    /// repeat it.
    REDEEM_CODE => redeem {
        request_body = RedeemCommandCode,
        responses((status = 200, body = CommandToken)),
        security(()),
    }
}

async fn approve(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<ApproveCommand>,
) -> Result<WithToken<(StatusCode, Json<CommandCode>)>, Problem> {
    let (code, committed) = command_sign_in::approve(&app, &caller, wanted).await?;
    Ok(caller.answer((StatusCode::CREATED, Json(CommandCode { code })), &committed.token()))
}

async fn redeem(
    State(app): State<App>,
    Body(request): Body<RedeemCommandCode, MAX_ANONYMOUS_SIZE>,
) -> Result<Json<CommandToken>, Problem> {
    let token = command_sign_in::redeem(&app, &request.code, &request.verifier)?;
    Ok(Json(CommandToken { token }))
}
