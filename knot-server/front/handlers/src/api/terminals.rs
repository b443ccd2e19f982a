//! Terminals of a space: listing, renaming and ending them, and the WebSocket that attaches to one.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

pub(super) mod bridge;
mod input;

use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use knot_api::terminals::{EditTerminal, TerminalList};
use knot_core::{agent::Open, model, replica::Doc};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
    list::ListQuery,
};
use knot_server_state::{
    access::{Caller, Feature, Lookup, lookup::find_with_feature},
    app::App,
    problem::Problem,
};
use knot_server_views::terminals::{of_space, request_agent};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use self::bridge::Bridge;
use super::websocket::Upgrade;
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the terminals of a space.
    LIST_TERMINALS => list { responses((status = 200, body = TerminalList)) }

    /// Renames a terminal.
    RENAME_TERMINAL => edit { request_body = EditTerminal, responses((status = 204)) }

    /// Ends a terminal, by hanging up its command.
    END_TERMINAL => end { responses((status = 204)) }

    /// Attaches to a terminal, over a WebSocket, and creates the terminal if the client asks for that.
    ///
    /// The client's first message is a `TerminalView`, as text. After that, its binary messages are input, and its text
    /// messages are `TerminalClientMessage`s. The server's binary messages are output or a snapshot, and its text
    /// messages are `TerminalServerMessage`s. The last one says why the connection ends. The terminal continues to run
    /// without viewers.
    OPEN_TERMINAL => view { responses((status = 101)), params(ViewQuery) }
}

/// Options of a viewer's connection.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ViewQuery {
    /// Whether the client can use another server. A server that reaches neither the space nor its home then does not wait.
    #[serde(default)]
    failover: bool,
}

/// Maximum size of a message from a client, in bytes.
const MAX_MESSAGE: usize = 1 << 20;

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = find(&app, &caller, &key).await?;
    let terminals = of_space(&app, &space).await?;
    query.answer(&caller, &TerminalList { terminals }, &document_token(&space))
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
    Body(edit): Body<EditTerminal>,
) -> Result<StatusCode, Problem> {
    let space = find(&app, &caller, &key).await?;
    request_agent(&app, &space, &Open::Rename { terminal, name: edit.name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn end(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
) -> Result<StatusCode, Problem> {
    let space = find(&app, &caller, &key).await?;
    request_agent(&app, &space, &Open::End(terminal)).await?;
    tracing::info!(space = %space.id(), %terminal, user = %caller.user, "terminal ended");
    Ok(StatusCode::NO_CONTENT)
}

async fn view(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, terminal)): PathParam<(String, Uuid)>,
    QueryParams(ViewQuery { failover }): QueryParams<ViewQuery>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let space = Lookup::new(&app).find_to_enter(&caller, &key)?;
    // A removed server reports this over the WebSocket instead: browsers cannot read why a WebSocket was rejected.
    if failover || app.drain.is_cancelled() {
        app.refuse_if_draining()?;
    }
    let sessions = app.sessions.clone();
    let origin = knot_core::net::Origin::current();
    let upgrade = upgrade.limited(MAX_MESSAGE);
    Ok(upgrade
        .on_upgrade(move |socket| {
            sessions.track_future(async move {
                tracing::info!(space = %space.id(), %terminal, user = %caller.user, "terminal attached");
                origin.scope(Bridge::new(app, caller, space, terminal, failover).run(socket)).await;
                tracing::info!(%terminal, "terminal detached");
            })
        })
        .into_response())
}

async fn find(app: &App, caller: &Caller, key: &str) -> Result<Doc<model::Space>, Problem> {
    find_with_feature(app, caller, key, Feature::Terminal).await
}
