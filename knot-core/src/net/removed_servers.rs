//! Queries to other servers that do not require membership: do they respond, and do they consider
//! this server removed?
//!
//! A server asks before it becomes the sole survivor of its cluster. It also asks the servers that
//! it has removed: in a partition, two servers can remove each other, and no third one may be left
//! to report it.

use std::{sync::Arc, time::Duration};

use knot_protocol::net::dial_socket;
use tokio::{task::JoinSet, time::timeout};

use super::{
    error::Error,
    identity::Identity,
    keys::KeyFingerprint,
    own_keys::Credentials,
    peer, reach,
    shared::{ClusterStatus, Shared},
    socket::Socket,
    tls::{self, Accept, KeyStatus},
};
use crate::{backoff::Backoff, model::Server, schema::Entity as _};

/// Time limit for the peer's verdict on this server's key, and for closing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The delays between rounds of polling removed servers. They start over when another server is removed.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Maximum number of removed servers to poll in one round. The most recently removed come first.
const MAX_POLLED: usize = 8;

/// Returns the names of the servers that respond at their address with one of their keys, whether
/// or not they accept this server.
///
/// # Errors
/// A certificate could not be signed.
pub async fn responding_servers(
    identity: &Identity,
    servers: &[Server],
) -> Result<Vec<String>, Error> {
    let mut queries = JoinSet::new();
    for server in servers {
        let key = Arc::clone(&identity.key);
        let credentials = Credentials { chain: identity.chain(&key)?, key };
        let server = server.clone();
        queries.spawn(
            async move { query_key_status(credentials, &server).await.map(|_| server.name) },
        );
    }
    let mut responding = Vec::new();
    while let Some(name) = queries.join_next().await {
        responding.extend(name.ok().flatten());
    }
    responding.sort();
    Ok(responding)
}

/// Asks the removed servers whether they have removed this server too, while no other member is
/// left.
///
/// While there are other members, they report a removal, and no removed server is believed.
/// Otherwise, a removed server could end the cluster by telling each member that it was removed.
/// Compromised servers are never believed.
pub(super) async fn poll_removed_servers(shared: Shared) {
    let mut deletions = shared.replica.watch(&[Server::KIND]);
    let mut backoff = POLL_BACKOFF;
    while !*shared.removed.borrow() {
        let mut removed = shared.replica.all_deleted::<Server>();
        let known = removed.len();
        let last = shared.peers().is_empty();
        removed.retain(|server| last && !server.compromised && !server.accepted().is_empty());
        removed.sort_by_key(|server| {
            std::cmp::Reverse(
                shared.replica.tombstone(server.id()).map(|tombstone| tombstone.deleted_at),
            )
        });
        for server in removed.iter().take(MAX_POLLED) {
            let credentials = shared.own_keys.for_peer(shared.identity.server);
            match query_key_status(credentials, server).await {
                Some(Some(KeyStatus::Removed)) => {
                    return shared.record_removal(ClusterStatus::Removed);
                }
                Some(Some(KeyStatus::Superseded)) => {
                    return shared.record_removal(ClusterStatus::Superseded);
                }
                _ => {}
            }
        }
        let another_removed = async {
            while shared.replica.all_deleted::<Server>().len() <= known {
                deletions.next().await;
            }
        };
        let delay = if known == 0 { Duration::MAX } else { backoff.next_delay() };
        if timeout(delay, another_removed).await.is_ok() {
            backoff.reset();
        }
    }
}

/// Dials a server, accepting only its own keys. Returns `None` if the server does not respond, and
/// otherwise its verdict on this server's key, if it gave one. Sends no application data.
async fn query_key_status(credentials: Credentials, server: &Server) -> Option<Option<KeyStatus>> {
    let keys: Vec<KeyFingerprint> = server.accepted().into_iter().collect();
    let verifier = move |key: &KeyFingerprint| {
        if keys.contains(key) { KeyStatus::Accepted } else { KeyStatus::Unknown }
    };
    let accept = Accept::Known(Arc::new(verifier));
    let config =
        tls::client_config(&credentials.key, credentials.chain, accept, peer::ALPN).ok()?;
    let endpoint = Socket::from(dial_socket().ok()?).endpoint(None).ok()?;
    // In TLS, this side checks the peer's key before the peer checks ours. So a completed
    // handshake counts as a response.
    let connection = reach::dial(&endpoint, &config, &server.quic).await.ok()?;
    let refused = timeout(RESPONSE_TIMEOUT, connection.closed()).await.ok();
    connection.close(0_u32.into(), b"query done");
    timeout(RESPONSE_TIMEOUT, endpoint.wait_idle()).await.ok();
    Some(refused.as_ref().and_then(tls::rejection_reason))
}
