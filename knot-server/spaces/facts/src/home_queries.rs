//! The queries that any server can send to the home of a space, and their replies.

use knot_core::{agent, generation::Generation};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{logs::Kind, usage::Sample};

/// A query to the home of a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeQuery {
    /// A log, as [`HomeReply::Text`] and the bytes that follow it.
    Logs {
        /// The space.
        space: Uuid,
        /// The generation; `None` for the newest one.
        generation: Option<Generation>,
        /// Which log.
        kind: Kind,
        /// Whether to keep sending for as long as more may come.
        follow: bool,
    },
    /// The resource usage of a space, as [`HomeReply::Usage`].
    Usage(Uuid),
    /// The generations of a space that have logs, as [`HomeReply::Starts`].
    Starts(Uuid),
    /// The shell command that downloads and starts the agent of a space on platform `manual`, as
    /// [`HomeReply::Text`] and the bytes that follow it.
    Launch(Uuid),
}

/// A query for the log of a service, which is answered like [`HomeQuery::Logs`].
///
/// It is not a [`HomeQuery`], because servers send it as a frame of its own kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLogQuery {
    /// The space.
    pub space: Uuid,
    /// The name of the service.
    pub service: String,
    /// The generation; `None` for the newest one.
    pub generation: Option<Generation>,
    /// Whether to keep sending until the generation ends.
    pub follow: bool,
}

/// The first frame of a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeReply {
    /// The requested text follows, for this generation.
    Text(Generation),
    /// The current resource usage, and samples of the last day.
    Usage(Option<agent::Usage>, Vec<Sample>),
    /// The generations that have logs, newest first.
    Starts(Vec<Start>),
    /// What was requested does not exist; why.
    Missing(String),
}

/// A generation and which logs it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The generation.
    pub generation: Generation,
    /// Whether there is a log of its provisioning.
    pub provision: bool,
    /// Whether there is a log of its container's output.
    pub container: bool,
}
