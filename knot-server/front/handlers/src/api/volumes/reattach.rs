//! Reattaches archived and unused volumes.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{ReattachVolume, ReattachVolumeTo, Volume};
use knot_server_http::http::{body::Body, causality::WithToken, extract::PathParam};
use knot_server_rules::spaces::volumes::{reattach, unused};
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::Problem,
};
use knot_server_views::volumes::show;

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

    /// Puts the files of an unused volume in the place of those of another volume of its space.
    ///
    /// A running space restarts. If it then still uses the other volume, the replaced files become an unused volume.
    REATTACH_VOLUME_TO => reattach_to {
        request_body = ReattachVolumeTo,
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

async fn reattach_to(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<ReattachVolumeTo>,
) -> Result<WithToken<(StatusCode, Json<Volume>)>, Problem> {
    let (volume, token) = unused::reattach(&app, &caller, &key, &wanted.to).await?;
    let shown = show(&app, &Lookup::new(&app), &volume);
    Ok(caller.answer((StatusCode::OK, Json(shown)), &token))
}
