//! The state of an observer's connection, and the errors of observers.

use std::{error::Error as StdError, fmt, path::PathBuf};

use crate::{
    id::ServerId,
    net::{self, ParseObserverTicketError, contact},
};

/// The state of an observer's connection. In each state, the observer shows the data that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The observer is looking for a member, or comparing its data with that member's.
    Connecting,
    /// The observer has caught up with this member, and receives its changes. The member is linked to another one, or
    /// is the only one.
    Current(ServerId),
    /// The observer has caught up with this member, but the member has no link to any other one. Its
    /// [status](crate::Node::status) says why: `Unreachable`, `UnknownMembers`, `OtherCluster` or `Duplicate`.
    ///
    /// The observer stays until it finds a member with a link, even one that lacks some of its data. It
    /// begins to look within a second, and repeats that at least every ten seconds. A member that does not respond
    /// takes three more.
    MemberCutOff(ServerId, contact::Status),
    /// This member lacks changes that the observer has seen. The observer receives changes to other
    /// documents, and tries another member unless this one catches up within seconds.
    MemberBehind(ServerId),
    /// Every member that responds lacks changes that the observer has seen, or is cut off. The affected documents
    /// stay as they are, until a member with these changes returns, the member that has sent them is removed, or you
    /// call [`start_over`](super::Observer::start_over).
    ClusterBehind,
    /// No member serves the observer at the moment, for this reason. The observer keeps trying.
    Disconnected(String),
    /// A member refuses the observer for this reason, and no other one serves it. The observer keeps
    /// trying.
    Refused(String),
    /// The ticket was revoked. The observer has stopped trying.
    Revoked,
    /// The observer has stopped.
    Stopped,
}

impl Status {
    /// Returns whether a member serves the observer.
    pub fn is_connected(&self) -> bool {
        matches!(
            self,
            Self::Current(_) | Self::MemberCutOff(..) | Self::MemberBehind(_) | Self::ClusterBehind
        )
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connecting => f.write_str("connecting"),
            Self::Current(member) => write!(f, "connected to member {member}"),
            Self::MemberCutOff(member, why) => {
                write!(f, "connected to member {member}, which is cut off: {why}")
            }
            Self::MemberBehind(member) => write!(f, "waiting for member {member} to catch up"),
            Self::ClusterBehind => f.write_str(
                "the members lack changes that this observer has seen; if a member is cut off, \
                 reconnect it; if it is lost, remove it; if the cluster was restored from a backup, \
                 call `start_over` or delete the observer's directory",
            ),
            Self::Disconnected(reason) => write!(f, "not connected to {reason}"),
            Self::Refused(reason) => write!(f, "refused by {reason}"),
            Self::Revoked => f.write_str("the ticket was revoked; join with a new one"),
            Self::Stopped => f.write_str("stopped"),
        }
    }
}

/// An observer could not be started, or did not catch up.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The ticket cannot be parsed.
    #[error(transparent)]
    Ticket(#[from] ParseObserverTicketError),
    /// The observer declares no type.
    #[error("the observer has nothing to observe: declare a type with `.with::<T>()`")]
    NoTypes,
    /// The observer has never been given a ticket.
    #[error("the observer has no stored ticket: start it with `join`")]
    NoTicket,
    /// The directory belongs to an observer of another cluster.
    #[error("the ticket is for another cluster than this observer's data: use another directory")]
    OtherCluster,
    /// Another observer has the directory open.
    #[error("{0} is in use: give each observer a directory of its own")]
    InUse(PathBuf),
    /// The observer's database cannot be read or written.
    #[error(
        "cannot use {path}: {source}; if it is damaged, delete it and join with the ticket again"
    )]
    Database {
        /// The database.
        path: PathBuf,
        /// The cause.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The observer did not catch up with a member.
    #[error("the observer has not caught up: {0}")]
    NotCurrent(Status),
    /// The observer's key could not be derived.
    #[error(transparent)]
    Key(#[from] net::keys::Error),
    /// The socket could not be opened.
    #[error(transparent)]
    Net(#[from] net::Error),
}

/// Prints the message, because `main` prints its error this way.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Error> for crate::error::Error {
    fn from(error: Error) -> Self {
        Self::Observer(error.into())
    }
}
