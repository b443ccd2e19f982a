//! Ports of spaces: who may open them over HTTP, connections to them, and forwards between spaces.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

pub(super) mod bridge;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{
    Space,
    ports::{Access, Port, Ports, SetForward, SharePort},
};
use knot_core::{
    agent::{Open, Refusal, Target},
    model::{self, PortAccess, PortGrant, Protocol},
    names::Purpose,
    replica::Doc,
};
use serde::Deserialize;
use utoipa::IntoParams;

use self::bridge::{Bridge, Kind};
use super::{exec::Upgrade, spaces::change};
use crate::{
    access::{Caller, Lookup, TurnedOff, lookup::user_name, permissions::SpaceAction},
    app::{App, ReachError, agent_stream},
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
        list::ListQuery,
    },
    ports::{
        address::PortName,
        resolve::{Rules, access_of, may_forward},
    },
    problem::{Code, Problem},
};

/// Maximum number of shared ports, and of forwarded ports, per space.
const MAX_ENTRIES: usize = 200;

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
    ports.extend(
        others
            .filter(|number| !is_declared(*number))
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
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::Share)?;
    let rules = Rules::of(&app.replica, &space).await.map_err(disabled)?;
    let declared = PortName::parse(&port).and_then(|port| rules.http_port(&port));
    let number = declared.ok_or_else(|| port_closed(&port))?.number.to_string();
    if !space.port_access.contains_key(&number) && space.port_access.len() >= MAX_ENTRIES {
        return Err(too_many());
    }
    let access = match access {
        Access::Owner => PortAccess::Owner,
        Access::SignedIn => PortAccess::SignedIn,
        Access::Public => PortAccess::Public,
    };
    set_access(&app, &caller, &space, number, access).await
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
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::Share)?;
    // By number, this also works for ports that the template no longer declares.
    let number = match PortName::parse(&port) {
        Some(PortName::Number(number)) => Some(number),
        Some(name) => Rules::of(&app.replica, &space)
            .await
            .map_err(disabled)?
            .http_port(&name)
            .map(|port| port.number),
        None => None,
    };
    let number = number.ok_or_else(|| port_closed(&port))?.to_string();
    set_access(&app, &caller, &space, number, PortAccess::Owner).await
}

async fn set_access(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    number: String,
    access: PortAccess,
) -> SpaceResult {
    let port = number.clone();
    let shown = change(app, caller, space, move |edit| match access {
        // In the document, removals override concurrent changes.
        PortAccess::Owner => edit.remove_entry(model::Space::port_access, &number),
        access => {
            let ownership = edit.ownership;
            edit.put(model::Space::port_access, &number, PortGrant { access, ownership });
        }
    })
    .await?;
    tracing::info!(space = %space.id(), port, %access, by = %caller.user, "port access changed");
    Ok(shown)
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
    let number = read_number(&port)?;
    let lookup = Lookup::new(&app);
    let space = lookup.find_for(&caller, &key, SpaceAction::Forward)?;
    let other = lookup.find(&caller, &wanted.space, Purpose::Using)?;
    if wanted.port == 0 {
        return Err(Problem::new(Code::InvalidValue, "invalid port: expected 1 to 65535"));
    }
    if !may_forward(&space, &other) {
        let (name, other) = (lookup.space_name(&space), lookup.space_name(&other));
        return Err(Problem::new(
            Code::Forbidden,
            format!(
                "the owner of {name} may not use {other}: ask the owner of {other} to share it"
            ),
        ));
    }
    if !space.forwards.contains_key(&number.to_string()) && space.forwards.len() >= MAX_ENTRIES {
        return Err(too_many());
    }
    let to = model::Forward { space: other.id(), port: wanted.port };
    change(&app, &caller, &space, move |edit| {
        edit.put(model::Space::forwards, &number.to_string(), to);
    })
    .await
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
    let number = read_number(&port)?;
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::Forward)?;
    change(&app, &caller, &space, move |edit| {
        edit.remove_entry(model::Space::forwards, &number.to_string());
    })
    .await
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
    let space = find_space(&app, &caller, &key, port, false).await?;
    let target = Target::Tcp { host: "localhost".to_owned(), port };
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Connect(target)).await;
    let (reader, writer, _) = opened.map_err(access_problem)?;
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
    let space = find_space(&app, &caller, &key, port, true).await?;
    let opened = agent_stream::open_ready(&*app.reach, space.id(), &Open::Datagrams(port)).await;
    let (reader, writer, _) = opened.map_err(access_problem)?;
    let bridge = Bridge { app, caller, space: space.id(), kind: Kind::Datagrams };
    Ok(bridge.answer(upgrade, reader, writer))
}

/// Returns the space, if the caller may connect to this port.
async fn find_space(
    app: &App,
    caller: &Caller,
    key: &str,
    port: u16,
    udp: bool,
) -> Result<Doc<model::Space>, Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    app.refuse_if_draining()?;
    let rules = Rules::of(&app.replica, &space).await.map_err(disabled)?;
    match port > 0 && rules.may_forward_port(port, udp) {
        true => Ok(space),
        false => Err(port_closed(&port.to_string())),
    }
}

/// Returns the problem for a stream to the agent that could not be opened.
pub(super) fn access_problem(error: agent_stream::Error) -> Problem {
    let code = match &error {
        agent_stream::Error::Reach(ReachError::NotRunning) => Code::NotRunning,
        agent_stream::Error::Reach(_) => Code::AgentUnreachable,
        agent_stream::Error::Refused { refusal: Refusal::NotListening, .. } => Code::NotListening,
        agent_stream::Error::Refused { refusal: Refusal::TooMany, .. } => Code::Busy,
        agent_stream::Error::Refused { .. } => Code::UpstreamFailed,
    };
    Problem::new(code, error.to_string())
}

fn disabled(error: TurnedOff) -> Problem {
    Problem::new(Code::PortClosed, error.to_string())
}

fn port_closed(port: &str) -> Problem {
    let port: String = port.chars().take(80).collect();
    Problem::new(
        Code::PortClosed,
        format!(
            "the space's template does not allow port {port}: ask an admin to add it to `ports`, \
             or to set `any_port: true`"
        ),
    )
}

fn too_many() -> Problem {
    Problem::new(
        Code::InvalidValue,
        format!("the space has {MAX_ENTRIES} ports of this kind already: remove one first"),
    )
}

fn read_number(text: &str) -> Result<u16, Problem> {
    text.parse()
        .ok()
        .filter(|number| *number > 0)
        .ok_or_else(|| Problem::new(Code::InvalidValue, "invalid port: expected 1 to 65535"))
}
