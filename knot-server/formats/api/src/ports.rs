//! Ports of spaces, and the messages on the WebSockets that connect to them.
//!
//! On the WebSocket of `GET /spaces/{space}/connect`, binary messages carry the bytes of a TCP
//! connection in both directions. The text message [`END`] means that its sender sends no more
//! data; the other direction stays open. On the WebSocket of `GET /spaces/{space}/datagrams`, each
//! binary message is a datagram.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The text message that closes one direction of a connection.
pub const END: &str = "end";

/// Maximum size of a datagram, in bytes.
pub const MAX_DATAGRAM: usize = 65_507;

/// The ports of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Ports {
    /// The ports that the template or the repository names, those that more than the space's
    /// users may open, and for those users the ports that listen, sorted by number.
    pub ports: Vec<Port>,
    /// Whether users can open all other ports over HTTP too.
    pub any_port: bool,
    /// The URL of those other ports, with `PORT` in place of the number; null if they cannot be
    /// opened.
    #[serde(default)]
    pub any_url: Option<String>,
    /// The URL of the editor in the browser, if the space has one. Only the space's users can open it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub editor_url: Option<String>,
}

impl Ports {
    /// Returns the number in the space of a port on which a service listens.
    pub fn number_of(&self, service: &str, port: u16) -> Option<u16> {
        let is_wanted =
            |one: &&Port| one.service.as_deref() == Some(service) && one.service_port == Some(port);
        self.ports.iter().find(is_wanted).map(|one| one.number)
    }

    /// Returns whether a browser could open some of the ports, but the server gives them no URL.
    pub fn lack_urls(&self) -> bool {
        (self.any_port && self.any_url.is_none())
            || self.ports.iter().any(|port| {
                port.protocol.starts_with("http") && port.url.is_none() && !port.listens
            })
    }
}

/// A port of a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Port {
    /// The port number.
    pub number: u16,
    /// Its name in the template; null if the template does not declare it.
    pub name: Option<String>,
    /// The protocol: `tcp`, `http`, `https` or `udp`.
    pub protocol: String,
    /// Who may open it over HTTP.
    pub access: Access,
    /// The names of further users who may open it over HTTP. If there are any, `access` is `owner`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// Whether the template keeps it for the space's users, so that it cannot be shared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
    /// Its URL; null if it cannot be opened over HTTP.
    pub url: Option<String>,
    /// Whether a program listens on it now. Only the space's users learn that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub listens: bool,
    /// The name of that program, or of its service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// Whether it is known not to speak HTTP. Users then reach it with `knot port-forward`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_http: bool,
    /// The name of the service that listens on it. Only the space's users learn that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Its number inside that service. It differs from `number` if another container has that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_port: Option<u16>,
}

impl Port {
    /// Returns whether others than the space's users may open it.
    pub fn is_shared(&self) -> bool {
        self.access != Access::Owner || !self.users.is_empty()
    }

    /// Tells users who may open it.
    pub fn visitors(&self) -> String {
        match self.users.as_slice() {
            [] => self.access.message().to_owned(),
            users => format!("{} and {}", self.access.message(), users.join(", ")),
        }
    }

    /// Returns its URL, unless a browser has no use for that.
    pub fn link(&self) -> Option<&str> {
        self.url.as_deref().filter(|_| !self.lacks_http)
    }

    /// Returns the program or service that listens, as `SERVICE:PORT` if the port has another number there.
    pub fn listener(&self) -> Option<String> {
        match (&self.service, self.service_port.filter(|port| *port != self.number)) {
            (Some(service), Some(port)) => Some(format!("{service}:{port}")),
            _ => self.service.clone().or_else(|| self.program.clone()),
        }
    }
}

/// Who may open a port of a space over HTTP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// The users of the space: its owner, users that it is shared with, and admins.
    #[default]
    Owner,
    /// All users who are signed in to the cluster.
    SignedIn,
    /// Anyone, without signing in.
    Public,
}

impl Access {
    /// Returns a description for users.
    pub fn message(self) -> &'static str {
        match self {
            Self::Owner => "the space's users",
            Self::SignedIn => "all signed-in users",
            Self::Public => "anyone",
        }
    }
}

/// The new access of a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharePort {
    /// Who may open it.
    #[serde(deserialize_with = "crate::spelling::keyword")]
    pub access: Access,
}

/// A port of a space that is forwarded to a port of another space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Forward {
    /// The local port, on the space's loopback address.
    pub port: u16,
    /// The other space's name.
    pub space: String,
    /// The other space's identifier.
    pub space_id: String,
    /// The other space's port.
    pub to: u16,
}

/// The port of another space that a local port is forwarded to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetForward {
    /// The other space, by name or identifier.
    pub space: String,
    /// The other space's port.
    pub port: u16,
    /// With `false`, an existing forward of the port is not replaced. With `true`, a missing one is not created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}
