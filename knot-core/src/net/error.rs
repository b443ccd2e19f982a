//! The error of starting the network.

use std::{io, net::SocketAddr};

use super::{identity, tls};

/// The network could not be started. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The UDP address cannot be bound.
    #[error("cannot listen on UDP {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Cause.
        source: io::Error,
    },
    /// The replica has a type of its own for the kind `server`.
    #[error(
        "the kind `server` is reserved for the members of the cluster: give your type another kind"
    )]
    ReservedKind,
    /// TLS could not be set up.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The server's certificate could not be signed.
    #[error(transparent)]
    Identity(#[from] identity::Error),
}
