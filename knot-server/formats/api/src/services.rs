//! The services of a space: containers that run next to it.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ports::Port;

/// The services of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Services {
    /// The services of the newest start, sorted by name.
    pub services: Vec<Service>,
}

/// A container that runs next to a space. A template or a Compose file declares it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Service {
    /// The name.
    pub name: String,
    /// The state that the space's home has last seen.
    pub state: ServiceState,
    /// Why it has failed or keeps ending, and what to do. The service can choose parts of the text.
    pub detail: Option<String>,
    /// The ports that it listens on. Only the list of services has them, and only for the space's users.
    pub ports: Vec<Port>,
    /// The names of its volumes.
    pub volumes: Vec<String>,
    /// Whether the space's own container has one of them. A request for empty volumes then restarts the whole space.
    pub emptying_restarts_space: bool,
    /// The number of requests to restart it that the home has taken up or refused since the space has started.
    pub restarts: u64,
    /// The volumes that the last of those requests has emptied, each with the volume that has its former files.
    pub emptied: BTreeMap<String, String>,
    /// Why the home has not done all that this request has asked for.
    pub refusal: Option<String>,
    /// Which services have lost their files outside volumes, because this request has replaced their containers.
    pub loss: Option<String>,
}

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// Its space does not run.
    Stopped,
    /// It has yet to start, or to pass its health check.
    Starting,
    /// It runs.
    Running,
    /// A restart was requested, and its new container has yet to start.
    Restarting,
    /// It has ended with success, as a migration does.
    Finished,
    /// Its program ends again and again.
    KeepsEnding,
    /// It has not started, has not passed its health check, or has ended with a failure.
    Failed,
    /// A newer version knows the state.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The state in words.
impl fmt::Display for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Restarting => "restarting",
            Self::Finished => "finished",
            Self::KeepsEnding => "keeps ending",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        })
    }
}

/// A request to restart a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestartService {
    /// Whether the service gets empty volumes. Their files are set aside, and other services with these volumes
    /// restart too. If the space's own container has one, the whole space restarts.
    pub empty_volumes: bool,
    /// The service's `restarts` as the client has seen it. With it, the request is safe to retry through any server.
    pub restarts: Option<u64>,
}
