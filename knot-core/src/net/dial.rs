//! Dialling: keeps this server connected to every other member.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use quinn::Connection;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    handshake::{handle_refusal, hello, run_link},
    key_registry::Role,
    peer::{self, HANDSHAKE_TIMEOUT},
    shared::{ClusterStatus, Shared},
    tls::{self, Accept, KeyVerifier},
};
use crate::{
    id::{Id, ServerId},
    model::Server,
};

/// First and longest delay between two attempts to dial a peer. The delay doubles each time.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
/// Longest delay once this server knows that it was removed.
const MAX_REMOVED_BACKOFF: Duration = Duration::from_secs(60);
/// Minimum duration of a stable link. After a stable link, the backoff starts over.
const STABLE_LINK: Duration = Duration::from_secs(5);
/// Head start for the server with the lower id, so that two servers do not dial each other at once.
const HIGHER_ID_DELAY: Duration = Duration::from_millis(250);

/// Task that keeps this server connected to one peer. Dropping this value stops the dialling, but
/// not an open link.
pub(super) struct Dialler {
    address: String,
    _stop: DropGuard,
}

/// Starts and stops dialling tasks to match the current members. Returns these members.
pub(super) fn dial_peers(
    shared: &Shared,
    diallers: &mut BTreeMap<ServerId, Dialler>,
) -> BTreeSet<ServerId> {
    let me = shared.identity.server;
    let own = Id::<Server>::from_uuid(me.0);
    if shared.replica.tombstone(own).is_some() {
        shared.record_removal(ClusterStatus::Removed);
    } else if shared.replica.get(own).is_some_and(|server| superseded(shared, &server)) {
        shared.record_removal(ClusterStatus::Superseded);
    }
    let servers = shared.replica.list::<Server>();
    let mut addresses = BTreeMap::new();
    for server in servers.iter().filter(|server| server.key.is_some() && server.id() != own) {
        addresses.insert(ServerId(server.id().uuid()), server.quic.clone());
    }
    diallers.retain(|id, dialler| {
        let keep = addresses.get(id) == Some(&dialler.address);
        if !addresses.contains_key(id) {
            shared.links.remove_server(*id);
        }
        keep
    });
    shared.refused_by.send_if_modified(|peers| {
        let before = peers.len();
        peers.retain(|peer| addresses.contains_key(peer));
        peers.len() != before
    });
    let members = addresses.keys().copied().collect();
    for (id, address) in addresses {
        diallers.entry(id).or_insert_with(|| {
            shared.links.add_server(id);
            let stop = shared.stop.child_token();
            let (shared, dialled, stopped) = (shared.clone(), address.clone(), stop.clone());
            tokio::spawn(async move { keep_linked(&shared, id, &dialled, &stopped).await });
            Dialler { address, _stop: stop.drop_guard() }
        });
    }
    members
}

/// Returns whether, according to this server's own document, another server has joined in its
/// place.
fn superseded(shared: &Shared, server: &Server) -> bool {
    let accepted = server.accepted();
    let next_accepted = shared.own_keys.next().is_some_and(|next| accepted.contains(&next));
    // During a rebuild, the document may lack the latest keys.
    !shared.replica.is_rebuilding()
        && !accepted.is_empty()
        && !accepted.contains(&shared.own_keys.current())
        && !next_accepted
}

/// Dials a peer whenever there is no link to it, until `stop` is cancelled.
pub(super) async fn keep_linked(
    shared: &Shared,
    id: ServerId,
    address: &str,
    stop: &CancellationToken,
) {
    let mut wait = if shared.identity.server > id { HIGHER_ID_DELAY } else { Duration::ZERO };
    let (seed, _) = id.0.as_u64_pair();
    let mut rng = StdRng::seed_from_u64(shared.seed ^ seed);
    loop {
        let disconnected = async {
            tokio::time::sleep(wait).await;
            shared.links.wait_for(id, false).await;
        };
        if stop.run_until_cancelled(disconnected).await.is_none() {
            return;
        }
        let began = tokio::time::Instant::now();
        let dialled = tokio::select! {
            biased;
            // The peer has dialled this server first.
            () = shared.links.wait_for(id, true) => None,
            dialled = dial(shared, id, address) => Some(dialled),
        };
        match dialled {
            Some(Ok((connection, established))) => {
                run_link(shared, connection, established, shared.identity.server).await;
            }
            Some(Err(error)) => {
                tracing::debug!(peer = %id, address, %error, "failed to dial a peer");
            }
            None => {}
        }
        let next = if began.elapsed() > STABLE_LINK { BACKOFF.0 } else { wait * 2 };
        let longest = if *shared.removed.borrow() { MAX_REMOVED_BACKOFF } else { BACKOFF.1 };
        wait = next.clamp(BACKOFF.0, longest).mul_f64(0.5 + rng.random::<f64>() / 2.0);
    }
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("the address does not resolve: {0}")]
    Resolve(#[from] io::Error),
    #[error("the host name has no IP address")]
    NoAddress,
    #[error("{0}")]
    Connect(#[from] quinn::ConnectError),
    #[error("{0}")]
    Connection(#[from] quinn::ConnectionError),
    #[error("no response")]
    Timeout,
    #[error("{0}")]
    Tls(#[from] tls::Error),
    #[error("{0}")]
    Peer(#[from] peer::Error),
}

async fn dial(
    shared: &Shared,
    id: ServerId,
    address: &str,
) -> Result<(Connection, peer::Established), DialError> {
    let address = tokio::net::lookup_host(address).await?.next().ok_or(DialError::NoAddress)?;
    let key_registry = Arc::clone(&shared.key_registry);
    let verifier: KeyVerifier = Arc::new(move |key| match key_registry.role(key) {
        Some(Role::Peer(server)) if server == id => tls::KeyStatus::Accepted,
        _ => tls::KeyStatus::Unknown,
    });
    let credentials = shared.own_keys.for_peer(id);
    let config = tls::client_config(
        &credentials.key,
        credentials.chain,
        Accept::Known(verifier),
        peer::ALPN,
    )?;
    let connecting = shared.endpoint.connect_with(config, address, "knot")?;
    let connection =
        timeout(HANDSHAKE_TIMEOUT, connecting).await.map_err(|_| DialError::Timeout)??;
    match peer::connect_handshake(&connection, hello(shared, id)).await {
        Ok(established) if established.hello.server == id => Ok((connection, established)),
        Ok(established) => Err(peer::Error::WrongServer(established.hello.server).into()),
        Err(error) => {
            match connection.close_reason().as_ref().and_then(tls::rejection_reason) {
                Some(tls::KeyStatus::Removed) => shared.record_removal(ClusterStatus::Removed),
                Some(tls::KeyStatus::Superseded) => {
                    shared.record_removal(ClusterStatus::Superseded)
                }
                _ => handle_refusal(shared, id, &connection),
            }
            Err(error.into())
        }
    }
}
