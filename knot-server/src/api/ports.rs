//! Ports of spaces: who may open them over HTTP, connections to them, and forwards between spaces.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

use axum::{extract::State, http::StatusCode, response::Response};
use knot_api::{
    Space,
    ports::{Access, Port, Ports, SetForward, SharePort},
};
use knot_core::{
    agent::{Open, Target},
    model::{self, PortAccess, Protocol},
    names::Purpose,
    replica::Doc,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    bridge::{Bridge, Kind, access_problem},
    spaces::respond,
    websocket::Upgrade,
};
use crate::{
    access::{Caller, Lookup, TurnedOff, lookup::user_name},
    app::{App, agent_stream},
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
        json::Json,
        list::ListQuery,
    },
    ports::{
        address::PortName,
        resolve::{Rules, access_of},
        sharing,
    },
    problem::Problem,
};

type SpaceResult = Result<WithToken<(StatusCode, Json<Space>)>, Problem>;

/// Lists the ports of a space, their URLs, and who may open them over HTTP.
#[utoipa::path(
    get, path = "/spaces/{space}/ports", tag = "ports", responses((status = 200, body = Ports)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    query.answer(&caller, &of_space(&app, &space).await, &document_token(&space))
}

/// Returns the ports of a space.
pub(crate) async fn of_space(app: &App, space: &Doc<model::Space>) -> Ports {
    let rules = Rules::of(&app.replica, space).await;
    let (rules, enabled) = match rules {
        Ok(rules) => (rules, true),
        Err(TurnedOff(_)) => (Rules::default(), false),
    };
    let name = Lookup::new(app).space_name(space);
    let owner = user_name(app, space.owner());
    let url = |number: u16| app.ports()?.port_url(number, space.id(), &name, &owner);
    let port = |number: u16, name: Option<&String>, protocol: Protocol| Port {
        number,
        name: name.cloned(),
        protocol: protocol.to_string(),
        access: access_to_api(access_of(space, number)),
        url: url(number).filter(|_| {
            enabled
                && protocol != Protocol::Udp
                && rules.http_port(&PortName::Number(number)).is_some()
        }),
    };
    let declared = rules.declared();
    let mut ports: Vec<_> = declared
        .iter()
        .map(|(name, declared)| port(declared.number, Some(name), declared.protocol))
        .collect();
    let others = space.port_access.keys().filter_map(|number| number.parse().ok());
    let is_declared = |number: u16| {
        declared.values().any(|port| port.number == number && port.protocol != Protocol::Udp)
    };
    let status: Option<model::SpaceStatus> = app.replica.record(space.id(), space.placement.server);
    let named = status.and_then(|status| status.workspace).unwrap_or_default().ports;
    for (number, label) in named.iter().filter(|(number, _)| !is_declared(**number)) {
        ports.push(port(*number, Some(label).filter(|label| !label.is_empty()), Protocol::Http));
    }
    ports.extend(
        others
            .filter(|number| !is_declared(*number) && !named.contains_key(number))
            .map(|number| port(number, None, Protocol::Http)),
    );
    ports.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
    let any = app.ports().filter(|_| enabled && rules.any());
    let any_url = any.and_then(|settings| settings.port_url_pattern(space.id(), &name, &owner));
    Ports { ports, any_port: rules.any(), any_url }
}

fn access_to_api(access: PortAccess) -> Access {
    match access {
        PortAccess::Owner => Access::Owner,
        PortAccess::SignedIn => Access::SignedIn,
        PortAccess::Public => Access::Public,
    }
}

/// Sets who may open a port of a space over HTTP.
#[utoipa::path(
    put, path = "/spaces/{space}/ports/{port}", tag = "ports", request_body = SharePort,
    responses((status = 200, body = Space)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("port" = u16, Path, description = "The port's number, or its name in the template.")
    )
)]
pub(super) async fn share(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
    Body(SharePort { access }): Body<SharePort>,
) -> SpaceResult {
    let committed = sharing::share(&app, &caller, &key, &port, access).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Restricts a port of a space to the space's users.
///
/// This overrides concurrent requests on other servers.
#[utoipa::path(
    delete, path = "/spaces/{space}/ports/{port}", tag = "ports",
    responses((status = 200, body = Space)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("port" = u16, Path, description = "The port's number, or its name in the template.")
    )
)]
pub(super) async fn unshare(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
) -> SpaceResult {
    let committed = sharing::unshare(&app, &caller, &key, &port).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Forwards a port of a space to a port of another space.
///
/// The owner must be allowed to use the other space.
#[utoipa::path(
    put, path = "/spaces/{space}/forwards/{port}", tag = "ports", request_body = SetForward,
    responses((status = 200, body = Space)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("port" = u16, Path, description = "The local port, on the space's loopback address.")
    )
)]
pub(super) async fn forward(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, port)): PathParam<(String, String)>,
    Body(wanted): Body<SetForward>,
) -> SpaceResult {
    let committed = sharing::forward(&app, &caller, &key, &port, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

/// Stops forwarding a port of a space.
#[utoipa::path(
    delete, path = "/spaces/{space}/forwards/{port}", tag = "ports",
    responses((status = 200, body = Space)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("port" = u16, Path, description = "The local port.")
    )
)]
pub(super) async fn unforward(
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
    port: u16,
}

/// Opens a TCP connection to a port of a space, over a WebSocket.
///
/// Binary messages carry the bytes in both directions. The text message `end` means that its sender
/// will send no more data.
#[utoipa::path(
    get, path = "/spaces/{space}/connect", tag = "ports", responses((status = 101)),
    params(PortQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn connect(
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
    let bridge = Bridge { app, caller, space: space.id(), kind: Kind::Bytes };
    Ok(bridge.answer(upgrade, reader, writer))
}

/// Exchanges datagrams with a UDP port of a space, over a WebSocket.
///
/// Each binary message is a datagram.
#[utoipa::path(
    get, path = "/spaces/{space}/datagrams", tag = "ports", responses((status = 101)),
    params(PortQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn datagrams(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(PortQuery { port }): QueryParams<PortQuery>,
    Upgrade(upgrade): Upgrade,
) -> Result<Response, Problem> {
    let space = sharing::find_space(&app, &caller, &key, port, true).await?;
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Datagrams(port)).await;
    let agent_stream::Session { reader, writer, .. } = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), kind: Kind::Datagrams };
    Ok(bridge.answer(upgrade, reader, writer))
}
