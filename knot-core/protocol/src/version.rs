//! Protocol numbers, which both sides of a connection state in their first frame.
//!
//! The numbers rise with each release. A program sends nothing that is newer than the number that it
//! has in common with the other side.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The oldest release whose servers and agents this version works with, as its major and minor number.
///
/// Some earlier releases have its protocol numbers, so only their versions tell them from it.
pub const OLDEST_RELEASE: [u64; 2] = [0, 4];

/// Returns whether a version comes before a release, given by its major and minor number. An unreadable version
/// counts as a new one.
pub fn predates(version: &str, release: [u64; 2]) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u64>().ok());
    numbers.next().zip(numbers.next()).is_some_and(|(major, minor)| [major, minor] < release)
}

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
    pub const PEER: Self = Self { oldest: 2, newest: 3 };
    /// The numbers that this version supports between a server and an agent.
    pub const AGENT: Self = Self { oldest: 4, newest: 5 };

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
