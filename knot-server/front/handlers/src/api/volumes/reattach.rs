//! Reattaches archived volumes.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{ReattachVolume, Volume};
use knot_server_http::http::{body::Body, causality::WithToken, extract::PathParam};
use knot_server_rules::spaces::volumes::reattach;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use super::respond;

/// Gives a space an archived volume back, from its next start.
///
/// The volume that the space has now is archived instead.
#[utoipa::path(
    post, path = "/volumes/{volume}/reattach", tag = "volumes", request_body = ReattachVolume,
    responses((status = 200, body = Volume)),
    params(("volume" = String, Path,
        description = "The volume's id, `SPACE:NAME`, or the archived volume's name on its engine."))
)]
pub(in crate::api) async fn reattach(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ReattachVolume { engine_id }): Body<ReattachVolume>,
) -> Result<WithToken<(StatusCode, Json<Volume>)>, Problem> {
    let committed = reattach::reattach(&app, &caller, &key, engine_id).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
