//! The program in which a connection ends, and its decisions about who signs in.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use russh::{
    keys::Certificate,
    server::{Auth, PublicKeyOffer, VerifiedPublicKey},
};
use tokio::io::DuplexStream;

use super::space::Space;

/// The user name with which a gateway lets a client in without a key, for one jump. No space can have this login name.
pub const KEYLESS_JUMP: &str = "+jump";

/// The decisions about one connection.
pub trait Endpoint: Send + Sync {
    /// Judges an attempt to sign in. `name` is the user name that the client has sent.
    ///
    /// The call blocks the connection, so it must return at once.
    fn authenticate(&self, name: &str, attempt: Attempt<'_>) -> Verdict;

    /// Returns a nested connection to a gateway, if the SSH port of `host` leads there and not into the space.
    fn jump<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Option<DuplexStream>>;
}

/// An attempt of a client to sign in.
#[derive(Clone, Copy)]
pub enum Attempt<'a> {
    /// The method `none`, which clients try first.
    Keyless,
    /// A message of the method `keyboard-interactive`.
    Interactive,
    /// The question whether a key is worth a signature. It proves nothing.
    Offer(PublicKeyOffer<'a>),
    /// A key with a valid signature.
    Key(VerifiedPublicKey<'a>),
    /// A certificate with a valid signature.
    Certificate(&'a Certificate),
}

/// The outcome of an [`Attempt`].
pub enum Verdict {
    /// The client is accepted with this login.
    SignedIn(Login),
    /// The client gets this reply, and no login. If it is accepted, it can only [jump](Endpoint::jump).
    Reply(Auth),
}

/// The space and the rights of a client that has signed in.
#[derive(Clone)]
pub struct Login {
    /// The space, or a message why there is none.
    pub space: Result<Arc<dyn Space>, String>,
    /// The client's permissions there.
    pub permissions: Permissions,
}

/// Permissions of a connection. A certificate can restrict them; a key cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions {
    /// Whether sessions may have a terminal.
    pub terminal: bool,
    /// Whether the client may forward ports and sockets, and jump.
    pub ports: bool,
    /// Whether the client may forward its SSH agent.
    pub agent: bool,
}

impl Permissions {
    /// No restriction.
    pub const ALL: Self = Self { terminal: true, ports: true, agent: true };
}
