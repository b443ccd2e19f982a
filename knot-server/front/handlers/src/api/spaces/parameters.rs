//! Setting the parameters of a space.

use axum::{extract::State, http::StatusCode};
use knot_api::{SetParameters, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::parameters;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Sets parameters of a space. They apply from its next start.
    SET_PARAMETERS => set { request_body = SetParameters, responses((status = 200, body = Space)) }
}

async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<SetParameters>,
) -> SpaceResult {
    let committed = parameters::set(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
