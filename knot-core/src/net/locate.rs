//! Connects to the member at an address, and checks the addresses that servers advertise.

use std::{io, net::SocketAddr, sync::Arc};

use quinn::{Connection, ConnectionError};
use tokio::time::timeout;

use super::{
    key_registry::Role,
    liveness::CONNECT_TIMEOUT,
    peer::{self, Open, PROBE_ALPN},
    shared::Shared,
    tls::{self, Accept, KeyVerifier},
};
use crate::{
    id::{Id, ServerId},
    model::Server,
};

/// Number of peers that must fail to reach an address before it counts as dead.
const WITNESSES: usize = 2;

/// The expected member is not at an address.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreached {
    #[error("the address does not resolve ({0}): expected HOST:PORT")]
    Resolve(#[from] io::Error),
    #[error("cannot dial the address from this server's socket: {0}")]
    Connect(#[from] quinn::ConnectError),
    #[error("no reply from {0}: check that the server runs there, and that no firewall blocks UDP")]
    NoReply(SocketAddr),
    #[error("the program there is not a known member of this cluster ({0}): check the address")]
    Stranger(#[from] ConnectionError),
    #[error("{0}")]
    Tls(#[from] tls::Error),
}

/// Connects to the `expected` member at `HOST:PORT`, or to any member.
pub(super) async fn connect(
    shared: &Shared,
    address: &str,
    expected: Option<ServerId>,
    protocol: &[u8],
) -> Result<Connection, Unreached> {
    let resolved = tokio::net::lookup_host(address).await?.next();
    let address = resolved.ok_or_else(|| io::Error::other("the name has no IP address"))?;
    let key_registry = Arc::clone(&shared.key_registry);
    let verifier: KeyVerifier = Arc::new(move |key| match key_registry.role(key) {
        Some(Role::Peer(server)) if expected.is_none_or(|id| id == server) => {
            tls::KeyStatus::Accepted
        }
        _ => tls::KeyStatus::Unknown,
    });
    let own = shared.own_keys.for_peer(expected.unwrap_or(shared.identity.server));
    let config = tls::client_config(&own.key, own.chain, Accept::Known(verifier), protocol)?;
    let config = knot_protocol::net::packets::dialling(config);
    let connecting = shared.endpoint.connect_with(config, address, "knot")?;
    Ok(timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| Unreached::NoReply(address))??)
}

/// Returns the member at `HOST:PORT`, without linking to it.
pub(super) async fn identify(
    shared: &Shared,
    address: &str,
    expected: Option<ServerId>,
) -> Result<ServerId, Unreached> {
    // Older servers know only the protocol of links.
    let protocol = if expected.is_some() { PROBE_ALPN } else { peer::ALPN };
    let connection = connect(shared, address, expected, protocol).await?;
    let role = tls::key_of(&connection).and_then(|key| shared.key_registry.role(&key));
    if expected.is_some() {
        // The other end would log a failed handshake if this one closed first.
        tokio::spawn(async move { timeout(CONNECT_TIMEOUT, connection.closed()).await });
    }
    match role {
        Some(Role::Peer(server)) => Ok(server),
        _ => Err(ConnectionError::LocallyClosed.into()),
    }
}

/// Returns whether a member responds at the address in its document.
pub(super) async fn responds(shared: &Shared, server: ServerId) -> bool {
    let Some(known) = shared.replica.get(Id::<Server>::from_uuid(server.0)) else { return false };
    identify(shared, &known.quic, Some(server)).await.is_ok()
}

/// Returns whether this server responds at its own address; `None` if a peer gave no result. Peers
/// know best, because many routers do not lead a machine back to itself.
pub(super) async fn check_own_address(shared: &Shared) -> Option<bool> {
    let peers = shared.links.others(shared.identity.server);
    if peers.is_empty() {
        return Some(responds(shared, shared.identity.server).await);
    }
    for link in peers.iter().take(WITNESSES) {
        if peer::request::<bool>(&link.connection, &Open::Probe).await.ok()? {
            return Some(true);
        }
    }
    Some(false)
}
