//! The activity log: who did what.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::sentence::SentencePart;
use crate::FieldDifference;

mod sentence;

/// The outcome of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ActivityOutcome {
    /// The server did what was requested.
    #[default]
    Done,
    /// The user lacked the permission, or the sign-in failed.
    Refused,
    /// The request failed or was interrupted, and may have changed something.
    Unclear,
}

/// A user, space or other object, with its name at that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ActivityObject {
    /// The kind of object, such as `space`, or its part in the action, such as `recipient` or `original`.
    pub kind: String,
    /// The object's id; empty if only its name is known.
    pub id: String,
    /// The object's name, or what the request called it.
    pub name: String,
    /// The change in the object's history; null if there is none.
    pub change: Option<String>,
    /// The fields that the change wrote, if the request asks for them. Secrets, and values that the
    /// caller may not see, are only called changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldDifference>,
}

/// An entry of the activity log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ActivityEntry {
    /// Identifies the entry on every server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// When it happened, by the clock of the server that received the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time: String,
    /// The server that received the request.
    pub server: ActivityObject,
    /// What was requested, such as `start-space`.
    pub action: String,
    /// What became of it.
    pub outcome: ActivityOutcome,
    /// The user; null if the request had no valid credential. For `knot-server` commands, it has the kind `unix-user`.
    /// For a join, it is the new server.
    pub user: Option<ActivityObject>,
    /// What identified the user: `session`, `token`, `confined-token`, `ssh-key` or `ssh-certificate`; `operator` for
    /// `knot-server` commands, and `join-token` for joins. Empty for sign-ins.
    pub credential: String,
    /// The objects that the request concerned. The kind `confined-token` is the token that sent it, and
    /// `run-as` the Unix account that an operator had changed to, as with `sudo`.
    pub objects: Vec<ActivityObject>,
    /// The client's address.
    pub address: String,
    /// The request's id, which is also in the server's log.
    pub request: String,
    /// How many refused requests this entry stands for. Repeated ones share an entry.
    pub count: u32,
}

/// A page of the activity log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Activity {
    /// The entries, newest first; with `after`, oldest first.
    pub entries: Vec<ActivityEntry>,
    /// The value of `before` for the next page; null on the last one.
    pub older: Option<String>,
    /// The value of `after` that selects what arrives later, on any server.
    pub latest: String,
    /// Names of the servers that this one cannot reach. Their newest entries may be missing.
    pub unreachable: Vec<String>,
}
