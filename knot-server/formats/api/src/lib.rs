//! The request and response types of the HTTP API, shared by the server and its clients.
//!
//! Times are RFC 3339 in UTC. Sizes are in bytes. Identifiers are UUIDs as strings.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::activity::*;
pub use self::behind::*;
pub use self::cluster_backups::*;
pub use self::command_sign_in::*;
pub use self::continuation::*;
pub use self::counted::counted;
pub use self::editor::*;
pub use self::edits::*;
pub use self::host_policy::*;
pub use self::keys::*;
pub use self::limits::*;
pub use self::list::*;
pub use self::notifications::*;
pub use self::other_copies::*;
pub use self::providers::*;
pub use self::relocation::*;
pub use self::repositories::*;
pub use self::sandboxes::*;
pub use self::secrets::*;
pub use self::services::*;
pub use self::size::size;
pub use self::space_backups::*;
pub use self::spaces::*;
pub use self::starters::Starter;
pub use self::stops::*;
pub use self::systems::*;
pub use self::templates::*;
pub use self::undelete::*;
pub use self::users::*;
pub use self::volumes::*;
pub use self::write_policy::*;

mod activity;
mod behind;
mod cluster_backups;
mod command_sign_in;
#[doc(hidden)]
mod continuation;
mod counted;
mod editor;
mod edits;
pub mod exec;
mod host_policy;
mod keys;
mod limits;
mod list;
pub mod nearest;
mod notifications;
mod other_copies;
pub mod ports;
mod providers;
mod relocation;
mod repositories;
pub mod review;
// Only for knot's own crates: its form changes with them. Other programs rely on the OpenAPI description.
pub mod routes;
mod sandboxes;
mod secrets;
mod services;
mod size;
mod space_backups;
mod spaces;
mod spelling;
mod starters;
mod stops;
mod systems;
mod templates;
pub mod terminals;
mod undelete;
mod users;
mod volumes;
mod write_policy;

/// The header with a causality token. A server that receives one waits until it holds everything
/// that the client has seen, or responds that it is behind.
pub const CAUSALITY_HEADER: &str = "knot-causality-token";

/// The header with the receipt of a new lasting stream, which begins with the id of its space and a dot. A request
/// with this header learns why the right to that space has ended.
pub const RECEIPT_HEADER: &str = "knot-receipt";

/// The code of the problem that a server returns if it does not hold the data of a causality token
/// yet.
pub const CODE_BEHIND: &str = "behind";
/// The preference, in the header `prefer`, with which names never mean deleted resources. It is for
/// clients that do not repeat a change whose outcome they do not know.
pub const PREFER_CURRENT_NAMES: &str = "knot-current-names";

/// Why a request failed (RFC 9457), as `application/problem+json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// A URI that identifies the kind of problem; `about:blank` if there is none.
    #[serde(rename = "type")]
    pub kind: String,
    /// A short summary, the same for every problem with this code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// A stable code for programs, such as `not_found`.
    pub code: String,
    /// What happened, and what to do about it.
    pub detail: String,
}

/// What a problem with the code `not_found` also contains, if the request has named the resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnknownResource {
    /// The kind of resource, such as `space` or `template`.
    pub resource: String,
    /// The name or identifier that was not found, cut to 80 characters.
    pub key: String,
}

/// A field with concurrent values from several servers. One value is in effect; the others are kept
/// until a user writes the field again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Conflict {
    /// The field's name.
    pub field: String,
    /// The concurrent values; the first one is in effect.
    pub values: Vec<ConflictValue>,
    /// For a script, job or read-me: a valid text with the edits of all values, if these change
    /// different lines. Only `GET /templates/{template}` has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposal: Option<String>,
}

/// One of the values of a conflict.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConflictValue {
    /// The value.
    pub value: serde_json::Value,
    /// The name of the user or server that wrote it.
    pub author: String,
    /// When it was written.
    pub time: String,
}

/// Whether a server is reachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// The server that sent this response can reach it.
    Live,
    /// The server that sent this response cannot reach it.
    #[default]
    Unreachable,
}

impl fmt::Display for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Live => "live",
            Self::Unreachable => "unreachable",
        })
    }
}

/// A server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Server {
    /// The server's identifier.
    pub id: String,
    /// The server's name.
    pub name: String,
    /// The failure domain that its operator assigned it to.
    pub zone: Option<String>,
    /// The address for peers and agents (QUIC).
    pub quic: Option<String>,
    /// The URL of its pages and API.
    pub http: Option<String>,
    /// The address of its SSH gateway.
    pub ssh: Option<String>,
    /// Whether it is reachable.
    pub state: ServerState,
    /// The number of seconds by which its clock is ahead of the responding server's; negative if it
    /// is behind. Null if the difference is at most a minute.
    pub clock_skew_seconds: Option<i64>,
    /// Whether this is the server that sent the response.
    pub is_self: bool,
    /// Whether it waits for its disk or database, and so stores no changes. Left out if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
    /// The platforms whose engines it uses.
    pub platforms: Vec<String>,
}

impl Server {
    /// Returns a warning if its clock is wrong, or else an empty string.
    pub fn clock_warning(&self) -> String {
        let Some(ahead) = self.clock_skew_seconds else { return String::new() };
        let side = if ahead > 0 { "ahead" } else { "behind" };
        format!("clock {} min {side}", ahead.unsigned_abs() / 60)
    }
}

/// All servers of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Servers {
    /// The servers, sorted by name.
    pub servers: Vec<Server>,
}

/// An invitation for a new server.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Invite {
    /// The new server's name.
    pub name: String,
    /// The host name or IP address of the new machine, for the `command` of the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// The response to an invitation.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct Invitation {
    /// The join token, which the new server uses once. It is not shown again.
    pub token: String,
    /// A line for the shell of the new machine. It joins with the token and with settings like those
    /// of this server, and starts the new one.
    #[serde(default)]
    pub command: String,
}

/// The SSH gateway of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Gateway {
    /// The server's name.
    pub server: String,
    /// Its address, as `host:port`.
    pub address: String,
}

/// The SSH gateways of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Gateways {
    /// The host key that all gateways share, in the format of `known_hosts`: type and base64.
    pub host_key: String,
    /// The gateways, sorted by the name of their server.
    pub gateways: Vec<Gateway>,
}
