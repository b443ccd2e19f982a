//! Who may open a port of a space, apart from the space's own users.

use knot_core::{
    model::{PortAccess, Space},
    replica::Replica,
};

use crate::migrations;

/// Returns who may open a port of a space over HTTP.
pub fn port_access(replica: &Replica, space: &Space, port: u16) -> PortAccess {
    match space.access_to_port(&port.to_string()) {
        access if access != PortAccess::Owner && !is_private_port(replica, space, port) => access,
        _ => PortAccess::Owner,
    }
}

/// Returns whether a port cannot be shared: port 0, which is the editor, and those that the template names.
pub fn is_private_port(replica: &Replica, space: &Space, port: u16) -> bool {
    port == 0
        || replica.get(space.template).is_some_and(|template| {
            template.private_ports.contains(&port)
                || migrations::port_of_starters_editor(&template) == Some(port)
        })
}
