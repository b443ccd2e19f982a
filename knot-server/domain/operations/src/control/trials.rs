//! The request of `knot-server doctor` for a trial of all engines, and its reply.

use std::{path::Path, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Error, call};

/// How long to wait for a server's results. It may have to finish an earlier trial first.
pub const TRIAL_TIMEOUT: Duration = Duration::from_secs(200);

/// Asks all linked servers to try their engines. The reply comes once the overview has their results.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TrialRequest {
    /// Whether to include the servers that run no routine trials.
    pub force_trials: bool,
}

/// One container engine of a server that is online.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EngineTrial {
    /// The server's name.
    pub server: String,
    /// The engine's platform.
    pub platform: String,
    /// Whether the engine was tried.
    pub state: TrialState,
}

/// The effect of a request on one engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialState {
    /// The findings include the results of a new trial.
    Tried,
    /// The server was not asked, because it runs no routine trials.
    Skipped,
    /// The server was asked, and has sent no results.
    Unanswered,
    /// The platform has no trial, or the server must leave its engines alone.
    Unavailable,
}

/// Requests the trials, and waits for them.
pub async fn run(dir: &Path, force_trials: bool) -> Result<Vec<EngineTrial>, Error> {
    call(dir, &TrialRequest { force_trials }, TRIAL_TIMEOUT).await
}
