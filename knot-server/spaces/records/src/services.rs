//! The services of a running space, as its home reports them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A service in its home's record. Its failures are among the [problems](crate::WorkspaceStatus::home_problems).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// How far it has come.
    pub phase: ServicePhase,
    /// The number of requests to restart it that the home has taken up or refused in this generation.
    pub restarts: u64,
    /// The names of its volumes, without the checkout.
    pub volumes: Vec<String>,
    /// Whether the space's own container has one of them, so that emptying them restarts the whole space. Starts under
    /// release 0.4.0 have not recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emptying_restarts_space: Option<bool>,
    /// The volumes that the last request has emptied, each with the volume that has its former files.
    pub emptied: BTreeMap<String, String>,
    /// Like `emptied`, but noted before the emptying. After a crash, each volume that exists by that name is the proof.
    /// It counts only in the phase [`ServicePhase::Restarting`], and then passes to the next generation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub to_empty: BTreeMap<String, String>,
    /// Why the home has not done all that the last request has asked for.
    pub refusal: Option<String>,
    /// Which services have lost their files outside volumes through the last request, as a message.
    pub loss: Option<String>,
}

/// How far a service has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServicePhase {
    /// The home stops it, and starts it again.
    Restarting,
    /// The home waits for the health check of the new run.
    Starting,
    /// It has ended with success.
    Finished,
    /// It runs, unless it has a problem. A phase from a newer version counts as this one.
    #[default]
    #[serde(other)]
    Settled,
}
