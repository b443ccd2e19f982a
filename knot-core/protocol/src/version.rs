//! Protocol numbers, which both sides of a connection state in their first frame.
//!
//! The number rises with each release that adds a message or a field. A program sends nothing that
//! is newer than the number that it has in common with the other side.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The protocol numbers that a program supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    /// The lowest number.
    pub oldest: u32,
    /// The highest number.
    pub newest: u32,
}

impl Protocols {
    /// The numbers that this version supports between servers.
    pub const PEER: Self = Self { oldest: 1, newest: 2 };
    /// The numbers that this version supports between a server and an agent.
    pub const AGENT: Self = Self { oldest: 1, newest: 4 };

    /// The first number of [`Self::AGENT`] with lanes, and with datagrams that ask for an acknowledgement.
    pub const AGENT_WITH_LANES: u32 = 3;

    /// Returns the highest number that both sides support.
    pub fn common(self, other: Self) -> Option<u32> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl Default for Protocols {
    /// Returns the numbers of a program that states none.
    fn default() -> Self {
        Self { oldest: 1, newest: 1 }
    }
}

impl fmt::Display for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.oldest, self.newest)
    }
}
