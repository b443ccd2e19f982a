//! Access to a space's files: SFTP over a WebSocket.

use axum::{extract::State, response::Response};
use knot_core::agent::Open;

use super::{
    exec::Upgrade,
    ports::{
        access_problem,
        bridge::{Bridge, Kind},
    },
};
use crate::{
    access::{self, Caller, Feature, Lookup},
    app::{App, agent_stream},
    http::extract::PathParam,
    problem::{Code, Problem},
};

/// Opens an SFTP session to a space's files, over a WebSocket.
///
/// Binary messages carry SFTP version 3, in both directions. The text message `end` means that its
/// sender will send no more data.
#[utoipa::path(
    get, path = "/spaces/{space}/files", tag = "spaces", responses((status = 101)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn files(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find_to_enter(&caller, &key)?;
    app.refuse_if_draining()?;
    // This needs no feature of its own: a user who may run commands can read and write files
    // anyway.
    let allowed = access::check_feature(&app.replica, &space, Feature::Exec).await;
    allowed.map_err(|off| Problem::new(Code::Forbidden, off.to_string()))?;
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Sftp).await;
    let (reader, writer, _) = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), kind: Kind::Bytes };
    Ok(bridge.answer(upgrade, reader, writer))
}
