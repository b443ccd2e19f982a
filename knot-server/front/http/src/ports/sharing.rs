//! Access to the ports of a space: sharing them over HTTP, connections, and forwards between spaces.

use knot_api::ports::{Access, Ports, SetForward};
use knot_core::{
    model::{self, PortAccess, PortGrant, Space},
    names::Purpose,
    replica::{Committed, Doc},
};
use knot_server_rules::spaces::{change, confined};
use knot_server_state::{
    access::{Caller, Lookup, TurnedOff, permissions::SpaceAction},
    app::{App, ports::address::PortName},
    problem::{Code, Problem},
};

use super::resolve::{Rules, may_forward};

/// Maximum number of shared ports, and of forwarded ports, per space.
const MAX_ENTRIES: usize = 200;

/// Sets who may open a port of a space over HTTP. If `ports` shows a service on it, the number stays with that service.
pub async fn share(
    app: &App,
    caller: &Caller,
    key: &str,
    port: &str,
    access: Access,
    ports: &Ports,
) -> Result<Committed<Space>, Problem> {
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Share)?;
    let rules = Rules::of(&app.replica, &space).await.map_err(disabled)?;
    let declared = PortName::parse(port).and_then(|port| rules.http_port(&port));
    let number = declared.ok_or_else(|| port_closed(port))?.number;
    let mut listed = ports.ports.iter().filter(|one| one.number == number);
    let service =
        listed.find_map(|one| Some(format!("{}:{}", one.service.as_ref()?, one.service_port?)));
    let number = number.to_string();
    if !space.port_access.contains_key(&number) && space.port_access.len() >= MAX_ENTRIES {
        return Err(too_many());
    }
    let access = match access {
        Access::Owner => PortAccess::Owner,
        Access::SignedIn => PortAccess::SignedIn,
        Access::Public => PortAccess::Public,
    };
    set_access(app, caller, &space, number, access, service).await
}

/// Restricts a port of a space to the space's users.
pub async fn unshare(
    app: &App,
    caller: &Caller,
    key: &str,
    port: &str,
) -> Result<Committed<Space>, Problem> {
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Share)?;
    // By number, this also works for ports that the template no longer declares.
    let number = match PortName::parse(port) {
        Some(PortName::Number(number)) => Some(number),
        Some(name) => Rules::of(&app.replica, &space)
            .await
            .map_err(disabled)?
            .http_port(&name)
            .map(|port| port.number),
        None => None,
    };
    let number = number.ok_or_else(|| port_closed(port))?.to_string();
    set_access(app, caller, &space, number, PortAccess::Owner, None).await
}

async fn set_access(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    number: String,
    access: PortAccess,
    service: Option<String>,
) -> Result<Committed<Space>, Problem> {
    let port = number.clone();
    let committed = change(app, caller, space, move |edit| {
        let is_private = [access, edit.access_to_port(&number)].contains(&PortAccess::Owner);
        if let Some(service) = service.filter(|_| access != PortAccess::Owner) {
            edit.put(Space::port_services, &number, service);
        } else if is_private && edit.port_services.contains_key(&number) {
            edit.remove_entry(Space::port_services, &number);
        }
        if access == PortAccess::Owner {
            // In the document, removals override concurrent changes, even those that have not arrived.
            edit.remove_entry(Space::port_access, &number);
            edit.force();
        } else {
            let ownership = edit.ownership;
            edit.put(Space::port_access, &number, PortGrant { access, ownership });
        }
    })
    .await?;
    tracing::info!(space = %space.id(), port, %access, by = %caller.user, "port access changed");
    Ok(committed)
}

/// Forwards a port of a space to a port of another space.
pub async fn forward(
    app: &App,
    caller: &Caller,
    key: &str,
    port: &str,
    wanted: SetForward,
) -> Result<Committed<Space>, Problem> {
    let number = read_number(port)?;
    let lookup = Lookup::new(app);
    let space = lookup.find_for(caller, key, SpaceAction::Forward)?;
    confined::check_free(app, &space, "let it reach another space")?;
    let other = lookup.find(caller, &wanted.space, Purpose::Using)?;
    if wanted.port == 0 {
        return Err(Problem::new(Code::InvalidValue, "invalid port: expected 1 to 65535"));
    }
    if !may_forward(app, &space, &other) {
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
    change(app, caller, &space, move |edit| {
        edit.put(Space::forwards, &number.to_string(), to);
    })
    .await
}

/// Stops forwarding a port of a space.
pub async fn unforward(
    app: &App,
    caller: &Caller,
    key: &str,
    port: &str,
) -> Result<Committed<Space>, Problem> {
    let number = read_number(port)?;
    let space = Lookup::new(app).find_for(caller, key, SpaceAction::Forward)?;
    change(app, caller, &space, move |edit| {
        edit.remove_entry(Space::forwards, &number.to_string());
    })
    .await
}

/// Returns the space, if the caller may connect to this port.
pub async fn find_space(
    app: &App,
    caller: &Caller,
    key: &str,
    port: u16,
    udp: bool,
) -> Result<Doc<Space>, Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    app.refuse_if_draining()?;
    let rules = Rules::of(&app.replica, &space).await.map_err(disabled)?;
    match port > 0 && rules.may_forward_port(port, udp) {
        true => Ok(space),
        false => Err(port_closed(&port.to_string())),
    }
}

fn disabled(error: TurnedOff) -> Problem {
    Problem::new(Code::PortClosed, error.to_string())
}

fn port_closed(port: &str) -> Problem {
    if port == "0" {
        let detail =
            "port 0 is the editor, which only the users of a space reach: share the space instead";
        return Problem::new(Code::PortClosed, detail);
    }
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
