//! The request of `knot-server connect`, and its reply.

use serde::{Deserialize, Serialize};

/// Asks a server to link to the members at these addresses: `HOST:PORT`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectRequest {
    /// The addresses.
    pub connect: Vec<String>,
}

/// The outcome for one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connected {
    /// The address, as it was given.
    pub address: String,
    /// The name of the member there, or why there is no link to it.
    pub member: Result<String, String>,
}

impl Connected {
    /// Records the member that has answered at an address, or why none has.
    pub fn new(address: String, member: Result<String, String>) -> Self {
        Self { address, member }
    }
}
