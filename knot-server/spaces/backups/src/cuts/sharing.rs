//! Finds out whether all servers use the same store: each one reads an object that each of its peers has written.
//!
//! A directory whose mount has failed passes every test of a single server.

use std::{collections::BTreeMap, time::Duration};

use knot_core::{
    agent::workspace::digest,
    id::{DocId, Id, Kind, ServerId},
    model::Server,
    replica::Replica,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    server_files::StoredFiles,
    status::{Published, Writing},
};
use crate::bucket::{Bucket, Location};

/// How often a server reads the objects of its peers.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How soon it repeats that after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A server's object, and what the server has found of its peers' objects.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Sharing {
    /// A hash of the store's address.
    store: String,
    /// The name of an object that the server has written there.
    object: String,
    /// Whether the server could read the object of each peer.
    peers: BTreeMap<ServerId, bool>,
}

impl Published for Sharing {
    const SUBJECT: DocId = DocId { kind: Kind::new("backup-sharing"), uuid: Uuid::nil() };
}

/// One server's regular reading of its peers' objects.
#[derive(Debug, Default)]
pub struct Check {
    /// The objects that it has last tried to read, and when to repeat that.
    last: Option<(BTreeMap<ServerId, String>, Instant)>,
}

impl Check {
    /// Reads the objects if that is due, and publishes the result. `own` is what this server has written.
    pub async fn step(
        &mut self,
        replica: &Replica,
        location: &Location,
        bucket: &Bucket,
        own: &StoredFiles,
    ) {
        let (store, before) = (digest(location.url.as_bytes()), Sharing::own(replica));
        let mut objects = BTreeMap::new();
        for server in running_peers(replica) {
            let record = replica.record::<Sharing>(Sharing::SUBJECT, server);
            objects.extend(record.filter(|one| one.store == store).map(|one| (server, one.object)));
        }
        objects.insert(replica.me(), own.name.clone());
        if self
            .last
            .as_ref()
            .is_some_and(|(known, next)| *known == objects && Instant::now() < *next)
        {
            return;
        }
        let mut delay = RETRY_DELAY;
        if let Some(peers) = read_all(bucket, replica.me(), &objects).await {
            let record = Sharing { store, object: own.name.clone(), peers };
            let is_published = record == before || record.publish(replica).await.is_ok();
            if is_published && record.peers.values().all(|is_readable| *is_readable) {
                delay = INTERVAL;
            }
        }
        self.last = Some((objects, Instant::now() + delay));
    }
}

/// Returns whether the object of each other server can be read; `None` if the store also fails for that of `me`.
async fn read_all(
    bucket: &Bucket,
    me: ServerId,
    objects: &BTreeMap<ServerId, String>,
) -> Option<BTreeMap<ServerId, bool>> {
    let (own, mut peers) = (objects.get(&me)?, BTreeMap::new());
    for (server, object) in objects {
        if *server == me {
            continue;
        }
        let is_readable = bucket.read_range(object, 0..1).await.is_ok();
        if !is_readable {
            bucket.read_range(own, 0..1).await.ok()?;
        }
        peers.insert(*server, is_readable);
    }
    Some(peers)
}

/// Returns the linked servers. Only a server that runs replaces an object that the store has lost.
fn running_peers(replica: &Replica) -> Vec<ServerId> {
    let all = replica.presence::<bool>(Writing::SUBJECT).into_iter();
    all.map(|(server, _)| server).filter(|server| *server != replica.me()).collect()
}

/// Returns whether this server has tried the object of each linked peer that can write one to a store.
pub fn is_checked(replica: &Replica, location: &Location) -> bool {
    let own = Sharing::own(replica);
    let is_current = own.store == digest(location.url.as_bytes());
    running_peers(replica).into_iter().all(|server| {
        let writing: Writing = replica.record(Writing::SUBJECT, server).unwrap_or_default();
        (is_current && own.peers.contains_key(&server)) || writing.error.is_some()
    })
}

/// Returns the cause and the remedy if a running server cannot read what another one has written.
pub fn fault(replica: &Replica) -> Option<String> {
    let name =
        |server: ServerId| Some(replica.get(Id::<Server>::from_uuid(server.0))?.name.clone());
    [replica.me()].into_iter().chain(running_peers(replica)).find_map(|reader| {
        let record: Sharing = replica.record(Sharing::SUBJECT, reader)?;
        let (writer, _) = record.peers.into_iter().find(|(_, is_readable)| !is_readable)?;
        Some(format!(
            "the servers do not share the backup store: {} cannot read what {} has written; mount the same directory on all servers, or use an object store",
            name(reader)?,
            name(writer)?
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_store_without_the_object_of_a_peer_is_not_shared_unless_it_fails_for_all() {
        let bucket = Bucket::new(Arc::new(InMemory::new()));
        let [me, peer] = [1, 2].map(|n| ServerId(Uuid::from_u128(n)));
        let objects = BTreeMap::from([(me, "mine".to_owned()), (peer, "theirs".to_owned())]);
        assert_eq!(read_all(&bucket, me, &objects).await, None);
        for (name, is_shared) in [("mine", false), ("theirs", true)] {
            bucket.create(name, "content".into()).await.unwrap();
            assert_eq!(
                read_all(&bucket, me, &objects).await,
                Some(BTreeMap::from([(peer, is_shared)]))
            );
        }
    }
}
