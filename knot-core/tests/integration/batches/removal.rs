//! The removal of a server, with a disk that stops at each of its commits.

use std::sync::Arc;

use knot_core::{
    id::{Id, ServerId},
    model::{self, DataKey, Server, SessionKey},
    net::KeyPair,
    replica::Service,
    secrets::{Keyring, SealingKeyPair, SessionKeys, remove_server},
};
use uuid::Uuid;

use super::Disk;
use crate::replica::ANNA;

/// Starts a server with a data key and a session key, and returns it with two other members.
async fn cluster(disk: &Disk) -> (Service, SessionKeys, [Id<Server>; 2]) {
    let me = ServerId(Uuid::now_v7());
    let (service, replica) = Service::start(me, model::schema(), Box::new(disk.clone())).unwrap();
    let member = async || {
        let key = KeyPair::generate().unwrap().public();
        let created = replica.create::<Server, _>(ANNA, move |server| {
            server.set(Server::key, Some(key));
            server.put(Server::sealing, &key, SealingKeyPair::generate().public());
            Ok(())
        });
        created.await.unwrap().id
    };
    let others = [member().await, member().await];
    let sessions = SessionKeys::new(Keyring::new(replica, Arc::new(SealingKeyPair::generate())));
    sessions.keyring().add_key(ANNA).await.unwrap();
    sessions.add(ANNA).await.unwrap();
    (service, sessions, others)
}

#[tokio::test]
async fn a_server_is_never_removed_without_new_keys() {
    for (compromised, commits, completes) in
        [(false, 0, false), (false, 1, true), (true, 1, false), (true, 2, true)]
    {
        let disk = Disk::default();
        let (service, sessions, [server, _]) = cluster(&disk).await;
        let (keyring, old) = (sessions.keyring(), sessions.newest().unwrap().id);
        let replica = keyring.replica();
        disk.fail_after(Some(commits));
        let removed = remove_server(&sessions, server, compromised, ANNA).await;
        assert_eq!(removed.is_ok(), completes);
        if !completes {
            assert!(replica.get(server).is_some());
            assert_eq!(replica.list::<DataKey>().len(), 1);
            assert_eq!(sessions.newest().unwrap().id, old);
            disk.fail_after(None);
            remove_server(&sessions, server, compromised, ANNA).await.unwrap();
        }
        assert_eq!(replica.deleted(server).unwrap().compromised, compromised);
        let new = replica.get::<SessionKey>(sessions.newest().unwrap().id).unwrap();
        assert_eq!(Some(new.key.key()), keyring.newest_key());
        assert!(!keyring.openable_by(server).contains(&new.key.key()));
        assert_eq!(replica.get(old).map(|old| old.retired), (!compromised).then_some(true));
        service.stop().await;
    }
}

#[tokio::test]
async fn neither_of_two_servers_that_are_removed_at_once_gets_the_newest_key() {
    let (service, sessions, servers) = cluster(&Disk::default()).await;
    let [one, other] = servers.map(|server| remove_server(&sessions, server, false, ANNA));
    tokio::try_join!(one, other).unwrap();
    let newest = sessions.keyring().newest_key().unwrap();
    for server in servers {
        assert!(!sessions.keyring().openable_by(server).contains(&newest));
    }
    service.stop().await;
}
