//! The errors of requests to keepers.

use std::io;

use serde::{Deserialize, Serialize};

/// The reason why a keeper has not carried out a request. It prints as the rest of a sentence about the keeper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Fault {
    /// No complete reply has arrived in time.
    #[error("does not respond")]
    Unreachable,
    /// The object would exceed the keeper's limits.
    #[error("is full")]
    Full,
    /// The object does not exist.
    #[error("lacks a part of the backup")]
    Missing,
    /// The object exists already.
    #[error("has the object already")]
    Exists,
    /// A reader may still need the object.
    #[error("is serving a restore")]
    Held,
    /// The repository may have lost objects since the writer checked it.
    #[error("has restarted, or has lost the repository")]
    Restarted,
    /// The sender may not change the repository.
    #[error("does not accept this server as the writer of the repository")]
    Denied,
    /// A name or a size is invalid.
    #[error("does not accept the request")]
    Invalid,
    /// The keeper's disk has failed.
    #[error("cannot use its disk ({cause})")]
    Disk {
        /// The message of the operating system.
        cause: String,
    },
}

impl Fault {
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::Unreachable => "check that it runs, and the network",
            Self::Full => "free space on its disk, or add a server",
            Self::Missing => "use another backup",
            Self::Exists | Self::Held | Self::Restarted => "try again later",
            Self::Denied | Self::Invalid => "run `knot-server doctor` on both servers",
            Self::Disk { .. } => "check the directory `kept` in its data directory",
        }
    }

    pub(super) fn of_disk(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Missing,
            _ => Self::Disk { cause: error.to_string() },
        }
    }
}

/// A repository on a keeper cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request has failed.
    #[error("the keeper {name} {fault}; {}", .fault.remedy())]
    Keeper {
        /// The keeper's name.
        name: String,
        /// The cause.
        fault: Fault,
    },
    /// Keepers were never turned on, or this process has no access to them.
    #[error("keepers are not set up: an admin can do that with `knot keepers on`")]
    Off,
    /// Other work on the repository did not end in time.
    #[error(
        "the repository on the keeper is busy with a backup or with maintenance; try again later"
    )]
    Busy,
    /// Any other failure, with its message.
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// Returns whether the keeper lacks room.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Keeper { fault: Fault::Full, .. })
    }

    /// Returns whether the keeper is away, or hangs.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Keeper { fault: Fault::Unreachable, .. })
    }

    /// Returns whether only other work, such as a restore, was in the way.
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Busy | Self::Keeper { fault: Fault::Held, .. })
    }
}
