//! The part that a program takes in the joins that its server admits.

use std::{net::SocketAddr, pin::Pin};

use crate::{id::Id, model::Server};

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A program's own conditions for invitations. See [`Service::start_with_gate`](crate::net::Service::start_with_gate).
pub trait Gate: Send + Sync {
    /// Decides whether an unused invitation may be used now, from this address. The error is the message for its holder.
    fn check(&self, invitation: Id<Server>, from: SocketAddr) -> BoxFuture<'_, Result<(), String>>;

    /// Learns that a server has joined from this address. Its reply waits for this.
    fn admitted(&self, server: Id<Server>, from: SocketAddr) -> BoxFuture<'_, ()>;
}
