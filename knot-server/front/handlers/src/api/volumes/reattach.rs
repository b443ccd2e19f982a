//! Reattaches archived volumes.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{ReattachVolume, Volume};
use knot_server_http::http::{body::Body, causality::WithToken, extract::PathParam};
use knot_server_rules::spaces::volumes::reattach;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use super::respond;
use crate::api::endpoint::handlers;

handlers! {
    /// Gives a space an archived volume back, from its next start.
    ///
    /// The volume that the space has now is archived instead.
    REATTACH_VOLUME => reattach {
        request_body = ReattachVolume,
        responses((status = 200, body = Volume)),
    }
}

async fn reattach(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ReattachVolume { engine_id }): Body<ReattachVolume>,
) -> Result<WithToken<(StatusCode, Json<Volume>)>, Problem> {
    let committed = reattach::reattach(&app, &caller, &key, engine_id).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
