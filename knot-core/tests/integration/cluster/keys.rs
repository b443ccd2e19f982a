//! Keys of servers: rotation, clock skew in the handshake, and join tokens that are used twice.

use std::{sync::Arc, time::Duration};

use knot_core::{
    clock::Timestamp,
    id::ServerId,
    model::Server,
    net::{
        ClusterStatus, KeyFingerprint, RotationError,
        identity::{self, Identity},
        join,
        tls::{self, Accept, KeyStatus},
    },
    version::Protocols,
    wire,
};
use serde::Serialize;
use uuid::Uuid;

use crate::cluster::fixture::{
    Node, TIMEOUT, add_note, cluster, eventually, first_server, invite, join_with, start, try_join,
    wait_until_linked,
};

fn accepted(node: &Node, of: &Node) -> Vec<KeyFingerprint> {
    let server = node.replica.get(of.id());
    server.map(|server| server.accepted().into_iter().collect()).unwrap_or_default()
}

/// `key-renewed-in-the-dark`: A adds a key while it reaches no peer, then restarts.
#[tokio::test]
async fn key_renewed_in_the_dark() {
    let [a, b, c] = cluster().await;
    let (data_dir, address) = a.stop().await;
    let new = Identity::rotate_key(data_dir.path()).unwrap();
    let again = Identity::rotate_key(data_dir.path());
    assert!(
        matches!(again, Err(identity::Error::RotationInProgress(key)) if key == new),
        "{again:?}"
    );
    // Only A knows the new key, so its peers accept A with the old one.
    let a = start(data_dir, address).await;
    let old = a.identity.key.public();
    for peer in [&b, &c] {
        wait_until_linked(&a, peer).await;
        wait_until_linked(peer, &a).await;
    }
    // Once both peers know the new key, the old one can be retired.
    let data_dir = a.data_dir.path().to_owned();
    let finished = eventually("all know the new key", || async {
        match a.net.finish_rotation(&data_dir, false).await {
            Ok(key) => Some(key),
            Err(RotationError::NotConfirmed(_)) => None,
            Err(error) => panic!("{error}"),
        }
    });
    assert_eq!(finished.await, new);
    for node in [&b, &c] {
        eventually("the old key is no longer accepted", || async {
            (accepted(node, &a) == [new]).then_some(())
        })
        .await;
    }
    assert_eq!(Identity::load(&data_dir).unwrap().key.public(), new);
    let a = a.restart().await;
    let b = b.restart().await;
    for peer in [&b, &c] {
        wait_until_linked(&a, peer).await;
    }
    add_note(&a.replica, a.author(), "written with the new key").await;
    b.wait_for_note("written with the new key").await;
    c.wait_for_note("written with the new key").await;
    assert_ne!(old, new);
    assert_eq!(a.cluster_status(), ClusterStatus::Member);
}

#[tokio::test]
async fn a_rotation_cannot_finish_before_every_member_knows_the_new_key() {
    let [a, b, c] = cluster().await;
    let data_dir = a.data_dir.path().to_owned();
    let none = a.net.finish_rotation(&data_dir, false).await;
    assert!(matches!(none, Err(RotationError::NoRotation)), "{none:?}");
    let away = c.cut_off().await;
    let new = Identity::rotate_key(&data_dir).unwrap();
    a.net.rotate_key(&data_dir).await.unwrap();
    eventually("b knows the new key", || async { accepted(&b, &a).contains(&new).then_some(()) })
        .await;
    let refused = a.net.finish_rotation(&data_dir, false).await;
    let named = |names: &[String]| names.iter().any(|name| name == "server 3");
    assert!(
        matches!(&refused, Err(RotationError::NotConfirmed(names)) if named(names)),
        "{refused:?}"
    );
    // C returns and only knows the old key: it accepts A, and learns the new key.
    let c = away.heal().await;
    wait_until_linked(&c, &a).await;
    eventually("c confirms the new key", || async {
        a.net.finish_rotation(&data_dir, false).await.ok()
    })
    .await;
    eventually("c accepts only the new key", || async {
        (accepted(&c, &a) == [new]).then_some(())
    })
    .await;
    add_note(&a.replica, a.author(), "after the renewal").await;
    c.wait_for_note("after the renewal").await;
}

/// `token-twice`: a join token is used on both sides of a partition; heal.
#[tokio::test]
async fn token_twice() {
    let [a, b] = cluster().await;
    let token = invite(&a).await;
    a.replica.wait_until_equal(b.identity.server, TIMEOUT).await.unwrap();
    let b = b.cut_off().await;
    let x = join_with(&a, &token, "x").await;
    let (a, x) = (a.cut_off().await, x.cut_off().await);
    let b = b.heal().await;
    let y = join_with(&b, &token, "y").await;
    assert_eq!(x.identity.server, y.identity.server);
    let (a, x) = (a.heal().await, x.heal().await);
    wait_until_linked(&a, &b).await;
    let key = eventually("both sides agree", || async {
        let keys = [&a, &b].map(|node| node.replica.get(x.id()).and_then(|server| server.key));
        (keys[0] == keys[1]).then_some(keys[0]).flatten()
    })
    .await;
    let (winner, loser) = if key == x.identity.key.public() { (&x, &y) } else { (&y, &x) };
    loser.wait_for_status(ClusterStatus::Superseded).await;
    assert!(*loser.net.removed().borrow());
    add_note(&winner.replica, winner.author(), "from the winner").await;
    a.wait_for_note("from the winner").await;
    b.wait_for_note("from the winner").await;
    add_note(&loser.replica, loser.author(), "from the loser").await;
    add_note(&a.replica, a.author(), "a probe").await;
    b.wait_for_note("a probe").await;
    assert_eq!(winner.cluster_status(), ClusterStatus::Member);
    assert!([&a, &b].iter().all(|node| !node.notes().contains(&"from the loser".to_owned())));
    // A server that has restarted since then rejects the loser too.
    let a = a.restart().await;
    let loser_key = loser.identity.key.public();
    assert!(!accepted(&a, winner).contains(&loser_key));
    let third = try_join(&a, &token, "z").await;
    assert!(matches!(third, Err(join::Error::NotAccepted { .. })));
}

/// `join-then-fire`: J joins through A, and A's disk is lost at once.
#[tokio::test]
async fn join_then_fire() {
    let [a, b] = cluster().await;
    let token = invite(&a).await;
    let j = join_with(&a, &token, "j").await;
    drop(a.stop().await);
    wait_until_linked(&j, &b).await;
    wait_until_linked(&b, &j).await;
    add_note(&j.replica, j.author(), "from j").await;
    b.wait_for_note("from j").await;
    assert_eq!(b.replica.get(j.id()).unwrap().key, Some(j.identity.key.public()));
}

/// The first frame of a link, as another implementation would write it.
#[derive(Serialize)]
struct Hello {
    server: ServerId,
    run: u64,
    process: Uuid,
    accepts: Vec<KeyFingerprint>,
    now: Timestamp,
    protocol: Protocols,
}

#[tokio::test]
async fn clock_skew_is_reported_and_decides_nothing() {
    let one = first_server().await;
    let token = invite(&one).await;
    let two = join_with(&one, &token, "two").await;
    let (server, key) = (two.identity.server, Arc::clone(&two.identity.key));
    assert!(one.net.links().watch().borrow().get(&server).is_none_or(|reach| !reach.is_skewed()));
    let run = two.replica.run() + 1;
    drop(two.stop().await);
    let chain = vec![key.self_signed("two").unwrap()];
    let accept = Accept::Known(Arc::new(|_| KeyStatus::Accepted));
    let config = tls::client_config(&key, chain, accept, b"knot-peer/1").unwrap();
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connection = endpoint
        .connect_with(config, one.address, "knot")
        .unwrap()
        .await
        .expect("the connection was rejected");
    let (mut send, _receive) = connection.open_bi().await.unwrap();
    let sent_at = Timestamp::now();
    let now = sent_at.plus(Duration::from_secs(300));
    let hello = Hello {
        server,
        run,
        process: Uuid::new_v4(),
        accepts: Vec::new(),
        now,
        protocol: Protocols::PEER,
    };
    wire::write_frame(&mut send, &hello, wire::MAX_UNAUTHENTICATED_FRAME).await.unwrap();
    let mut reach = one.net.links().watch();
    let seen = reach.wait_for(|reach| reach.get(&server).is_some_and(|one| one.is_skewed()));
    let seen = tokio::time::timeout(TIMEOUT, seen)
        .await
        .expect("the clock skew was never reported")
        .unwrap();
    let reach = seen[&server];
    // The latency of the first frame is included.
    let took = Timestamp::now().0 - sent_at.0;
    assert!(reach.linked && (300_000 - took..=300_000).contains(&reach.ahead), "{reach:?}");
}

#[tokio::test]
async fn a_server_adds_its_missing_sealing_key_to_its_document() {
    let one = first_server().await;
    let joined = one.identity.key.public();
    one.replica
        .edit(one.id(), one.author(), move |server: &mut knot_core::schema::Edit<'_, Server>| {
            server.remove_entry(Server::sealing, &joined);
            Ok(())
        })
        .await
        .unwrap();
    let expected = one.identity.sealing.public();
    eventually("the sealing key is announced", || async {
        (one.replica.get(one.id())?.sealing_key() == Some(expected)).then_some(())
    })
    .await;
}
