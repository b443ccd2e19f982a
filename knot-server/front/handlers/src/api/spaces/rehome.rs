//! Moves a space to another server.

use axum::{extract::State, http::StatusCode};
use knot_api::{MoveSpace, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::rehome;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Moves a space to another server, with its volumes and its home directory.
    ///
    /// The target copies most files while the space runs. The home then stops the space, sends the
    /// rest, and hands it over. The new home starts it again, if it was running.
    MOVE_SPACE => move_to { request_body = MoveSpace, responses((status = 200, body = Space)) }
}

async fn move_to(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<MoveSpace>,
) -> SpaceResult {
    let committed = rehome::move_to(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
