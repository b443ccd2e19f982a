//! Access to a space's files: SFTP over a WebSocket.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use axum::{extract::State, response::Response};
use knot_core::agent::Open;
use knot_server_http::http::extract::{PathParam, QueryParams};
use knot_server_rules::review::Recorder;
use knot_server_state::{
    access::{Caller, Feature, lookup::find_with_feature},
    app::{
        App, ReachError,
        agent_stream::{self, FileScope},
    },
    problem::{Code, Problem},
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    bridge::{Bridge, Purpose, access_problem},
    websocket::Upgrade,
};
use crate::api::endpoint::handlers;

handlers! {
    /// Opens an SFTP session to a space's files, over a WebSocket.
    ///
    /// Binary messages carry SFTP version 3, in both directions. The text message `end` means that its
    /// sender will send no further data.
    OPEN_FILES => files { responses((status = 101)), params(FilesQuery) }
}

/// Options of an SFTP session.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct FilesQuery {
    /// Whether the owner also gets a session if the space does not run. It has the files that survive a stop.
    #[serde(default)]
    stopped: bool,
    /// Whether the owner gets only the volumes that no service uses, in `/.volumes`. The space may run. A request for a
    /// change ends that session.
    #[serde(default)]
    unused: bool,
}

async fn files(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(FilesQuery { stopped, unused }): QueryParams<FilesQuery>,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    // This needs no feature of its own: a user who may run commands can read and write files
    // anyway.
    let space = find_with_feature(&app, &caller, &key, Feature::Exec).await?;
    app.refuse_if_draining()?;
    let opened = if !unused {
        match agent_stream::open_ready(&*app.reach, space.id(), &Open::Sftp).await {
            Err(agent_stream::Error::Reach(ReachError::NotRunning)) if stopped => {
                agent_stream::open_files(&*app.reach, &space, caller.user, FileScope::Stopped).await
            }
            opened => opened,
        }
    } else if space.owner() == caller.user {
        agent_stream::open_files(&*app.reach, &space, caller.user, FileScope::Unused).await
    } else {
        let detail =
            "only the owner of a space may read its unused volumes: ask the owner for the files";
        return Err(Problem::new(Code::Forbidden, detail));
    };
    let agent_stream::Session { reader, writer, .. } = opened.map_err(access_problem)?;
    let (reader, writer) = Recorder::files(&app, &caller, &space, reader, writer);
    let bridge =
        Bridge { app, caller, space: space.id(), purpose: Purpose::Feature(Feature::Exec) };
    Ok(bridge.answer(upgrade, reader, writer))
}
