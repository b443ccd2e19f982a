//! The kinds of logs that the home of a space stores.

use serde::{Deserialize, Serialize};

/// The kind of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The steps with which the server started a generation.
    Provision,
    /// The output of the generation's container.
    Container,
}
