//! Attaches volumes to spaces, and detaches them.

use axum::{extract::State, http::StatusCode};
use knot_api::AttachVolume;
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::volumes::attach;
use knot_server_state::{access::Caller, app::App};

use super::{VolumeResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Attaches a volume to a space of the same owner, from the space's next start.
    ATTACH_VOLUME => attach {
        request_body = AttachVolume,
        responses((status = 200, body = knot_api::Volume)),
    }

    /// Detaches a volume from its space. A running space keeps it until it stops.
    DETACH_VOLUME => detach { responses((status = 200, body = knot_api::Volume)) }
}

async fn attach(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<AttachVolume>,
) -> VolumeResult {
    let committed = attach::attach(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn detach(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> VolumeResult {
    let committed = attach::detach(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
