//! Lasting streams: commands, files, connections and SSH channels that continue through any server.
//!
//! A request that resumes a stream passes the same checks as the one that has begun it.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

mod bridge;

use std::net::IpAddr;

use axum::{extract::State, http::HeaderValue, response::Response};
use knot_api::RECEIPT_HEADER;
use knot_core::{model::Space, replica::Doc};
use knot_lasting::{MAX_PATIENCE, Request};
use knot_server_http::{
    http::extract::{PathParam, QueryParams},
    ports::sharing,
};
use knot_server_rules::spaces::lasting::{self, Attachment, Right};
use knot_server_state::{
    access::{
        Caller, Feature, Lookup, Receipt, admission::ClientAddress, check_feature,
        lookup::find_with_feature,
    },
    app::App,
    problem::Problem,
};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use self::bridge::Bridge;
use super::{bridge::access_problem, ports::PortQuery, websocket::Upgrade};
use crate::api::endpoint::handlers;

handlers! {
    /// Begins or resumes a command that outlives its connection, over a WebSocket.
    ///
    /// Binary messages carry the frames of a lasting stream, as `WIRE.md` of knot-protocol describes them. A text
    /// message from the server says that the space was stopped, restarted or deleted.
    LASTING_COMMAND => command { responses((status = 101)), params(LastingQuery, CommandQuery) }

    /// Begins or resumes an SFTP session that outlives its connection, over a WebSocket.
    ///
    /// The messages are those of a lasting command.
    LASTING_FILES => files { responses((status = 101)), params(LastingQuery) }

    /// Begins or resumes a connection to a TCP port that outlives its own connection, over a WebSocket.
    ///
    /// The messages are those of a lasting command.
    LASTING_CONNECTION => connection { responses((status = 101)), params(LastingQuery, PortQuery) }

    /// Begins or resumes a channel of an SSH connection that ends on the user's machine, over a WebSocket.
    ///
    /// The messages are those of a lasting command.
    LASTING_CHANNEL => channel { responses((status = 101)), params(LastingQuery) }
}

/// Selects a new stream, or a known one.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct LastingQuery {
    /// How many seconds a new stream waits for its client. The default and the maximum are 3600.
    patience: Option<u64>,
    /// The id of the stream to resume.
    stream: Option<Uuid>,
    /// The number of this attempt to resume it. It must be higher than the earlier ones.
    #[serde(default)]
    attempt: u64,
}

/// Options of a command.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct CommandQuery {
    /// Whether the command runs on a terminal.
    #[serde(default)]
    terminal: bool,
}

async fn command(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(query): QueryParams<LastingQuery>,
    QueryParams(CommandQuery { terminal }): QueryParams<CommandQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let (feature, right) = match terminal {
        true => (Feature::Terminal, Right::Terminal),
        false => (Feature::Exec, Right::Command),
    };
    let space = Lookup::new(&app).find_to_enter(&caller, &key)?;
    match check_feature(&app.replica, &space, feature).await {
        Ok(()) => link(app, caller, None, space, right, query, upgrade).await,
        // As on the plain route, this counts as a command that could not run.
        Err(off) => {
            let bridge = Bridge { app, caller, from: None, space, right };
            Ok(bridge.accept(upgrade, Err(off.to_string())))
        }
    }
}

async fn files(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(query): QueryParams<LastingQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let space = find_with_feature(&app, &caller, &key, Feature::Exec).await?;
    link(app, caller, None, space, Right::Files, query, upgrade).await
}

async fn connection(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(query): QueryParams<LastingQuery>,
    QueryParams(PortQuery { port }): QueryParams<PortQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let space = sharing::find_space(&app, &caller, &key, port, false).await?;
    link(app, caller, None, space, Right::Port(port), query, upgrade).await
}

async fn channel(
    State(app): State<App>,
    caller: Caller,
    ClientAddress(from): ClientAddress,
    PathParam(key): PathParam,
    QueryParams(query): QueryParams<LastingQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let space = find_with_feature(&app, &caller, &key, Feature::Ssh).await?;
    link(app, caller, from, space, Right::Ssh, query, upgrade).await
}

/// Connects a WebSocket to the agent's end of a stream.
async fn link(
    app: App,
    caller: Caller,
    from: Option<IpAddr>,
    space: Doc<Space>,
    right: Right,
    LastingQuery { patience, stream, attempt }: LastingQuery,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    app.refuse_if_draining()?;
    let receipt = stream.is_none().then(|| Receipt::issue(&app, &caller, &space)).transpose()?;
    let header = receipt.as_deref().and_then(|text| HeaderValue::from_str(text).ok());
    let mut holder = right.holder(&caller);
    holder.receipt = receipt;
    let request = match stream {
        Some(stream) => Request::Resume { holder, stream, attempt },
        None => Request::Begin { holder, patience: patience.unwrap_or(MAX_PATIENCE.as_secs()) },
    };
    let attached = lasting::attach(&app, space.id(), &request).await;
    let linked = match attached.map_err(|error| access_problem(error.into()))? {
        Attachment::Linked(id, session) => Ok((id, session)),
        Attachment::Refused(why) => Err(why),
    };
    let mut response = Bridge { app, caller, from, space, right }.accept(upgrade, linked);
    if let Some(header) = header {
        response.headers_mut().insert(RECEIPT_HEADER, header);
    }
    Ok(response)
}
