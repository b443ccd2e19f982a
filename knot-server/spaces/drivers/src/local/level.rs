//! The isolation levels of local spaces.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level of isolation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Each space has its own files, processes and network.
    Full,
    /// Each space has its own files. It can list all processes of the machine, and reach services
    /// that listen on loopback.
    Files,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full",
            Self::Files => "files",
        })
    }
}
