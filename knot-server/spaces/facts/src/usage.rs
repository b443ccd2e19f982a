//! The samples of resource usage that the home of a space takes.

use knot_core::{agent, clock::Timestamp};
use serde::{Deserialize, Serialize};

/// The resource usage of a space at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The time on the home's clock.
    pub at: Timestamp,
    /// What the agent reported.
    pub usage: agent::Usage,
}
