//! Access to a space's files: SFTP over a WebSocket.

use axum::{extract::State, response::Response};
use knot_core::agent::Open;
use knot_server_http::http::extract::PathParam;
use knot_server_state::{
    access::{Caller, Feature, lookup::find_with_feature},
    app::{App, agent_stream},
    problem::Problem,
};

use super::{
    bridge::{Bridge, Kind, access_problem},
    websocket::Upgrade,
};
use crate::api::endpoint::handlers;

handlers! {
    /// Opens an SFTP session to a space's files, over a WebSocket.
    ///
    /// Binary messages carry SFTP version 3, in both directions. The text message `end` means that its
    /// sender will send no more data.
    OPEN_FILES => files { responses((status = 101)) }
}

async fn files(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    // This needs no feature of its own: a user who may run commands can read and write files
    // anyway.
    let space = find_with_feature(&app, &caller, &key, Feature::Exec).await?;
    app.refuse_if_draining()?;
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Sftp).await;
    let agent_stream::Session { reader, writer, .. } = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), kind: Kind::Bytes };
    Ok(bridge.answer(upgrade, reader, writer))
}
