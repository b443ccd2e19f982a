//! The kinds of logs that the home of a space stores.

use serde::{Deserialize, Serialize};

/// The kind of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// What the server did to start a generation.
    Provision,
    /// The output of the generation's container.
    Container,
}
