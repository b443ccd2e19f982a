//! A node's background tasks: it announces its address, remembers its peers, and notices its
//! removal.

use std::{path::PathBuf, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    backoff::Backoff,
    file,
    id::{Author, Id, ServerId},
    model::Server,
    net::{
        KeyFingerprint, Net,
        identity::Identity,
        known_peers::{self, KnownPeer},
        liveness::CONNECT_TIMEOUT,
    },
    replica::{EditError, Replica},
    schema::Entity as _,
};

/// How often to repeat a write that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The head start of the members' own addresses over further ones.
const HEAD_START: Duration = Duration::from_secs(1);
/// The delays between attempts at a further address.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(3));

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

/// Writes the node's document, if no other member has.
pub(super) async fn describe(
    identity: &Identity,
    replica: &Replica,
    address: String,
    name: Option<String>,
) -> Result<(), EditError> {
    let (me, key, sealing) = (identity.server, identity.key.public(), identity.sealing.public());
    let put = replica.put(Id::<Server>::from_uuid(me.0), Author::Server(me), move |server| {
        server.set(Server::name, name.unwrap_or_else(|| me.to_string()));
        server.set(Server::key, Some(key));
        server.put(Server::sealing, &key, sealing);
        server.set(Server::quic, address);
        Ok(())
    });
    put.await.map(drop)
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

/// Resolves and tries a further address whenever the node has no link, until it is removed.
pub(super) async fn try_address(net: Net, address: String) {
    let (mut backoff, removed) = (BACKOFF, net.removed());
    sleep(HEAD_START).await;
    while !*removed.borrow() {
        if net.links().linked().is_empty()
            && let Err(error) = net.connect(&address).await
        {
            tracing::debug!(address, %error, "no member at a further address");
        }
        sleep(backoff.next_delay()).await;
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
