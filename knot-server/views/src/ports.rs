//! The ports of a space, with their URLs and who may open them.

use knot_api::ports::{Access, Port, Ports};
use knot_core::{
    model::{self, PortAccess, Protocol},
    replica::Doc,
};
use knot_server_http::ports::resolve::{Rules, access_of};
use knot_server_state::{
    access::{Lookup, TurnedOff, lookup::user_name},
    app::{App, ports::address::PortName},
};

/// Returns the ports of a space.
pub async fn of_space(app: &App, space: &Doc<model::Space>) -> Ports {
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
