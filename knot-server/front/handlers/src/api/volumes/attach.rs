//! Attaches volumes to spaces, and detaches them.

use axum::{extract::State, http::StatusCode};
use knot_api::AttachVolume;
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::volumes::attach;
use knot_server_state::{access::Caller, app::App};

use super::{VolumeResult, respond};

/// Attaches a volume to a space of the same owner, from the space's next start.
#[utoipa::path(
    post, path = "/volumes/{volume}/attach", tag = "volumes", request_body = AttachVolume,
    responses((status = 200, body = knot_api::Volume)),
    params(("volume" = String, Path, description = "The volume's id or name."))
)]
pub(in crate::api) async fn attach(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<AttachVolume>,
) -> VolumeResult {
    let committed = attach::attach(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Detaches a volume from its space. A running space keeps it until it stops.
#[utoipa::path(
    post, path = "/volumes/{volume}/detach", tag = "volumes",
    responses((status = 200, body = knot_api::Volume)),
    params(("volume" = String, Path, description = "The volume's id or name."))
)]
pub(in crate::api) async fn detach(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> VolumeResult {
    let committed = attach::detach(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
