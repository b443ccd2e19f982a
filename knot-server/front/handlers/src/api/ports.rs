//! Ports of spaces: who may open them over HTTP, connections to them, and forwards between spaces.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use axum::{extract::State, http::StatusCode, response::Response};
use knot_api::{
    Space,
    ports::{Ports, SetForward, SharePort},
};
use knot_core::{
    agent::{Open, Target},
    names::Purpose,
};
use knot_server_http::{
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
        json::Json,
        list::ListQuery,
    },
    ports::sharing::{self, Visitors},
};
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::{App, agent_stream},
    problem::Problem,
};
use knot_server_views::ports::seen_by;
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    bridge::{self, Bridge, access_problem},
    spaces::respond,
    websocket::Upgrade,
};
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the ports of a space, their URLs, and who may open them over HTTP.
    LIST_PORTS => list { responses((status = 200, body = Ports)) }

    /// Sets who may open a port of a space over HTTP. It removes the port's named users.
    SHARE_PORT => share { request_body = SharePort, responses((status = 200, body = Space)) }

    /// Restricts a port of a space to the space's users.
    ///
    /// This overrides concurrent requests on other servers.
    UNSHARE_PORT => unshare { responses((status = 200, body = Space)) }

    /// Lets a user open a port of a space over HTTP, and nothing else of the space.
    ///
    /// If the port was open to all users or to anyone, that ends.
    ADD_PORT_USER => add_user { responses((status = 200, body = Space)) }

    /// Removes a named user of a port, and ends that user's connections to it.
    ///
    /// This overrides concurrent requests on other servers.
    REMOVE_PORT_USER => remove_user { responses((status = 200, body = Space)) }

    /// Forwards a port of a space to a port of another space.
    ///
    /// The owner must be allowed to use the other space.
    SET_FORWARD => forward { request_body = SetForward, responses((status = 200, body = Space)) }

    /// Stops forwarding a port of a space.
    REMOVE_FORWARD => unforward { responses((status = 200, body = Space)) }

    /// Opens a TCP connection to a port of a space, over a WebSocket.
    ///
    /// Binary messages carry the bytes in both directions. The text message `end` means that its sender
    /// will send no further data.
    CONNECT_TO_PORT => connect { responses((status = 101)), params(PortQuery) }

    /// Exchanges datagrams with a UDP port of a space, over a WebSocket.
    ///
    /// Each binary message is a datagram.
    EXCHANGE_DATAGRAMS => datagrams { responses((status = 101)), params(PortQuery) }
}

type SpaceResult = Result<WithToken<(StatusCode, Json<Space>)>, Problem>;

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    query.answer(&caller, &seen_by(&app, &caller, &space).await, &document_token(&space))
}

async fn share(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
    Body(SharePort { access }): Body<SharePort>,
) -> SpaceResult {
    share_with(&app, &caller, &key, &port, Visitors::All(access)).await
}

async fn add_user(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port, user)): PathParam<(String, String, String)>,
) -> SpaceResult {
    share_with(&app, &caller, &key, &port, Visitors::User(&user)).await
}

async fn share_with(
    app: &App,
    caller: &Caller,
    key: &str,
    port: &str,
    visitors: Visitors<'_>,
) -> SpaceResult {
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Share)?;
    let ports = seen_by(app, caller, &space).await;
    // This checks the right again, after the wait for the agent.
    let committed = sharing::share(app, caller, key, port, visitors, &ports).await?;
    respond(app, caller, StatusCode::OK, &committed)
}

async fn remove_user(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port, user)): PathParam<(String, String, String)>,
) -> SpaceResult {
    let committed = sharing::unshare_with(&app, &caller, &key, &port, &user).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn unshare(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
) -> SpaceResult {
    let committed = sharing::unshare(&app, &caller, &key, &port).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn forward(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
    Body(wanted): Body<SetForward>,
) -> SpaceResult {
    let committed = sharing::forward(&app, &caller, &key, &port, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn unforward(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
) -> SpaceResult {
    let committed = sharing::unforward(&app, &caller, &key, &port).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Selects a port.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PortQuery {
    /// The port number.
    pub(super) port: u16,
}

async fn connect(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(PortQuery { port }): QueryParams<PortQuery>,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    let space = sharing::find_space(&app, &caller, &key, port, false).await?;
    let target = Target::Tcp { host: "localhost".to_owned(), port };
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Connect(target)).await;
    let agent_stream::Session { reader, writer, .. } = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), purpose: bridge::Purpose::Tcp(port) };
    Ok(bridge.answer(upgrade, reader, writer))
}

async fn datagrams(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(PortQuery { port }): QueryParams<PortQuery>,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    let space = sharing::find_space(&app, &caller, &key, port, true).await?;
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Datagrams(port)).await;
    let agent_stream::Session { reader, writer, .. } = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), purpose: bridge::Purpose::Udp(port) };
    Ok(bridge.answer(upgrade, reader, writer))
}
