//! A node's background tasks: it announces its address, remembers its peers, and notices its
//! removal.

use std::{path::PathBuf, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    file,
    id::{Author, Id, ServerId},
    model::Server,
    net::{
        KeyFingerprint, Net,
        known_peers::{self, KnownPeer},
        liveness::CONNECT_TIMEOUT,
    },
    replica::{EditError, Replica},
    schema::Entity as _,
};

/// How often to repeat a write that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often to look for a linked peer before the first synchronisation.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A node's description of itself, for its own document.
#[derive(Clone, Debug)]
pub(super) struct Announcement {
    pub(super) key: KeyFingerprint,
    pub(super) address: String,
    /// `None` keeps the current name.
    pub(super) name: Option<String>,
}

impl Announcement {
    /// Updates the node's document, if it has arrived and differs.
    pub(super) async fn write(&self, replica: &Replica) -> Result<(), EditError> {
        let (me, Self { key, address, name }) = (replica.me(), self.clone());
        // A node that has lost the race for a ticket must not write to the winner's document.
        let own = replica.get(Id::<Server>::from_uuid(me.0));
        let Some(own) = own.filter(|own| own.accepted().contains(&key)) else { return Ok(()) };
        let name = name.unwrap_or_else(|| own.name.clone());
        if replica.is_removed() || (own.quic == address && own.name == name) {
            return Ok(());
        }
        let edit = replica.edit(own.id(), Author::Server(me), move |server| {
            server.set(Server::quic, address);
            server.set(Server::name, name);
            Ok(())
        });
        edit.await.map(drop)
    }

    /// Keeps the document current. After a restore, peers return what later runs have announced.
    pub(super) async fn keep(self, replica: Replica) {
        let mut changes = replica.watch(&[Server::KIND]);
        loop {
            if let Err(error) = self.write(&replica).await {
                tracing::warn!(%error, "cannot announce this node's address");
            }
            timeout(RETRY_INTERVAL, changes.next()).await.ok();
        }
    }
}

/// Returns whether the database says that a server has joined or was removed.
pub(super) fn is_known(replica: &Replica, server: ServerId) -> bool {
    let id = Id::<Server>::from_uuid(server.0);
    replica.get(id).is_some_and(|server| server.key.is_some()) || replica.tombstone(id).is_some()
}

/// Keeps the file of known peers current, once the database knows all that the file has named.
pub(super) async fn remember_peers(directory: PathBuf, replica: Replica, awaited: Vec<ServerId>) {
    let mut changes = replica.watch(&[Server::KIND]);
    while !awaited.iter().all(|peer| is_known(&replica, *peer)) {
        changes.next().await;
    }
    drop(changes);
    known_peers::follow(directory, replica).await;
}

/// Ends all writes once the node learns of its removal, also for later runs.
pub(super) async fn notice_removal(marker: PathBuf, replica: Replica, net: Net) {
    if net.removed().wait_for(|removed| *removed).await.is_err() {
        return;
    }
    replica.set_removed();
    if let Err(error) = file::replace(&marker, &[]) {
        tracing::warn!(%error, "cannot store that this node was removed");
    }
}

/// Waits until the node holds its own document, and everything that some peer holds.
pub(super) async fn first_synchronisation(replica: &Replica, net: &Net, bound: Duration) {
    let caught_up = async {
        while !replica.is_removed() {
            for peer in net.links().linked() {
                if net.catch_up(peer, bound).await.is_ok() && is_known(replica, replica.me()) {
                    return;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(bound, caught_up).await.is_err() {
        tracing::warn!("the first synchronisation has not finished");
    }
}

/// Tries further addresses, if no member responds at the addresses that the node knows.
pub(super) async fn try_addresses(net: Net, addresses: Vec<String>) {
    sleep(CONNECT_TIMEOUT).await;
    for address in addresses {
        if net.links().linked().is_empty()
            && let Err(error) = net.connect(&address).await
        {
            tracing::debug!(address, %error, "no member at an address of the ticket");
        }
    }
}

/// Trusts the members of a ticket that the database does not know, once no other member can tell it of them.
pub(super) async fn try_members(replica: Replica, net: Net, mut members: Vec<KnownPeer>) {
    while !members.is_empty() {
        sleep(CONNECT_TIMEOUT).await;
        members.retain(|member| !is_known(&replica, member.id));
        if net.links().linked().is_empty() || net.unknown_callers() > 0 {
            members.drain(..).for_each(|one| net.introduce_at(one.id, one.address, &one.keys));
        }
    }
}
