//! Background upkeep of this server's document and of the data keys. After each relevant change, it
//! announces this server's keys, finds out which peers know the new one, and wraps data keys for
//! members that lack them.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep_until};

use super::{
    identity::{self, Identity},
    keys::KeyFingerprint,
    peer,
    server_config::present_current_key,
    shared::Shared,
};
use crate::{
    id::{Author, Id, ServerId},
    model::{DataKey, Server},
    replica::EditError,
    schema::Entity as _,
};

/// Range of the random delay before a run. It spreads the servers, so that usually only one of them
/// does work that any of them could do.
const DELAY_RANGE: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_millis(1_500));
/// How often to ask peers that have not confirmed a new key yet.
const KEY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A key rotation could not be started or finished. The old key remains in use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RotationError {
    /// No rotation is in progress.
    #[error("no key rotation is in progress: start one first")]
    NoRotation,
    /// These servers do not know the new key yet, and would lock this server out.
    #[error(
        "{} {} not confirmed this server's new key yet: wait until each of them has been \
         connected for a moment, or remove the servers that will not return",
        .0.join(", "), if .0.len() == 1 { "has" } else { "have" }
    )]
    NotConfirmed(Vec<String>),
    /// The identity could not be read or written.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// This server's document could not be written.
    #[error(transparent)]
    Edit(#[from] EditError),
}

/// Runs until the network stops.
pub(super) async fn run(shared: Shared) {
    let mut changes = shared.replica.watch(&[Server::KIND, DataKey::KIND]);
    let mut links = shared.links.watch();
    let mut rng = StdRng::seed_from_u64(shared.seed);
    let mut due = Some(Instant::now());
    loop {
        let wait = async {
            match due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = wait => {
                if let Err(error) = run_once(&shared).await {
                    tracing::warn!(%error, "failed to update this server's document or data keys");
                }
                due = shared.own_keys.next().map(|_| Instant::now() + KEY_POLL_INTERVAL);
            }
            _ = changes.next() => due = Some(sooner(&mut rng, due)),
            changed = links.changed() => {
                if changed.is_err() {
                    return;
                }
                due = Some(sooner(&mut rng, due));
            }
        }
    }
}

fn sooner(rng: &mut StdRng, due: Option<Instant>) -> Instant {
    let soon =
        Instant::now() + DELAY_RANGE.0 + (DELAY_RANGE.1 - DELAY_RANGE.0).mul_f64(rng.random());
    due.map_or(soon, |due| due.min(soon))
}

async fn run_once(shared: &Shared) -> Result<(), EditError> {
    if *shared.removed.borrow() || shared.replica.is_rebuilding() {
        return Ok(());
    }
    announce(shared).await?;
    if shared.own_keys.next().is_some() {
        poll_peers(shared).await;
    }
    shared.keyring.wrap_for_members(Author::Server(shared.identity.server)).await.map(drop)
}

/// Adds this server's new key and its sealing key to its document, if they are missing.
async fn announce(shared: &Shared) -> Result<(), EditError> {
    let own = Id::<Server>::from_uuid(shared.identity.server.0);
    let Some(server) = shared.replica.get(own) else { return Ok(()) };
    // If this server lost the race for a join token, it must not write to the winner's document.
    let Some(joined) =
        server.key.filter(|_| server.accepted().contains(&shared.own_keys.current()))
    else {
        return Ok(());
    };
    let next = shared.own_keys.next().filter(|next| !server.keys.contains_key(next));
    let sealing = shared.identity.sealing.public();
    let no_sealing_key = server.sealing_key().is_none();
    if next.is_none() && !no_sealing_key {
        return Ok(());
    }
    let edit = shared.replica.edit(own, Author::Server(shared.identity.server), move |server| {
        if let Some(next) = next {
            server.put(Server::keys, &next, joined);
        }
        if no_sealing_key {
            server.put(Server::sealing, &joined, sealing);
        }
        Ok(())
    });
    edit.await.map(drop)
}

async fn poll_peers(shared: &Shared) {
    let peers = shared.peers();
    for peer in peers.keys().filter(|peer| !shared.own_keys.has_confirmed(**peer)) {
        let Some(connection) = shared.links.connection(*peer) else { continue };
        match peer::request::<Vec<_>>(&connection, &peer::Open::Keys).await {
            Ok(keys) => record_accepted_keys(shared, *peer, &keys),
            Err(error) => {
                tracing::debug!(%peer, %error, "a peer did not report which keys it accepts")
            }
        }
    }
    present_current_key(shared);
}

/// Records which of this server's keys a peer accepts.
pub(super) fn record_accepted_keys(shared: &Shared, peer: ServerId, accepts: &[KeyFingerprint]) {
    if shared.own_keys.record_accepted(peer, accepts) {
        tracing::info!(%peer, "peer confirmed this server's new key");
        present_current_key(shared);
    }
}

/// Applies a rotation that was written to the data directory.
pub(super) async fn apply_rotation(
    shared: &Shared,
    identity: &Identity,
) -> Result<(), RotationError> {
    shared.own_keys.reload(identity)?;
    announce(shared).await?;
    present_current_key(shared);
    Ok(())
}

/// Finishes a rotation: the old key is no longer accepted.
pub(super) async fn finish(
    shared: &Shared,
    data_dir: &std::path::Path,
    force: bool,
) -> Result<KeyFingerprint, RotationError> {
    let next = shared.own_keys.next().ok_or(RotationError::NoRotation)?;
    let mut unconfirmed = shared.peers();
    unconfirmed.retain(|peer, _| !shared.own_keys.has_confirmed(*peer));
    if !unconfirmed.is_empty() && !force {
        return Err(RotationError::NotConfirmed(unconfirmed.into_values().collect()));
    }
    announce(shared).await?;
    let (own, old) = (Id::<Server>::from_uuid(shared.identity.server.0), shared.own_keys.current());
    // Update the file first: otherwise a crash could leave this server with only a key that it has
    // retired.
    Identity::finish_rotation(data_dir)?;
    shared.own_keys.reload(&Identity::load(data_dir)?)?;
    present_current_key(shared);
    let retire = shared.replica.edit(own, Author::Server(shared.identity.server), move |server| {
        server.insert(Server::retired, &old);
        Ok(())
    });
    retire.await?;
    Ok(next)
}
