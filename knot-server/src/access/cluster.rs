//! The other members of the cluster, as handlers see them.

use futures_util::future::BoxFuture;
use knot_core::{
    clock::Timestamp,
    id::{Author, ServerId},
    replica::CausalityToken,
};
use tokio::sync::watch;

/// Whether this server can reach another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// It is this server, or this server can reach it, directly or through other members.
    Reachable,
    /// This server cannot reach it.
    Unreachable {
        /// When this server found out, by its own clock; `None` if unknown.
        since: Option<Timestamp>,
    },
}

/// Information about the cluster's members, and invitations for new ones.
pub trait ClusterControl: Send + Sync {
    /// Returns whether this server can reach another one, without waiting. Never called for this
    /// server.
    fn reachability(&self, server: ServerId) -> Reachability;

    /// Returns by how many seconds another server's clock is ahead of this server's; negative if it
    /// is behind. `None` if the difference is at most a minute.
    fn skew(&self, server: ServerId) -> Option<i64>;

    /// Returns a counter that changes whenever a result of [`ClusterControl::reachability`]
    /// changes.
    fn changes(&self) -> watch::Receiver<u64>;

    /// Creates an invitation for a new server with this name, and returns its join token.
    fn join_token(&self, name: String, by: Author)
    -> BoxFuture<'_, Result<String, JoinTokenError>>;

    /// Waits until all members that this server is connected to hold these changes, for a limited time.
    fn spread<'a>(&'a self, changes: &'a CausalityToken) -> BoxFuture<'a, ()>;

    /// Asks Nomad whether it accepts a job specification. Returns `Ok` if this server uses no
    /// Nomad.
    fn check_job<'a>(&'a self, job: &'a str) -> BoxFuture<'a, Result<(), String>> {
        let _ = job;
        Box::pin(std::future::ready(Ok(())))
    }
}

/// No join token could be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot create a join token: {0}")]
pub struct JoinTokenError(pub String);
