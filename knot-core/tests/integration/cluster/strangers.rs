//! Clients without an accepted key, and peers that send invalid data.

use std::{collections::BTreeSet, sync::Arc};

use knot_core::{
    agent,
    clock::Timestamp,
    id::{Id, ServerId},
    membership,
    net::{
        KeyFingerprint, KeyPair,
        identity::Identity,
        join,
        tls::{self, Accept, KeyStatus},
    },
    sync::Message,
    version::Protocols,
    wire,
};
use uuid::Uuid;

use crate::cluster::fixture::{
    Node, TIMEOUT, any_port, eventually, first_server, join_through, set_description, template,
    wait_until_unreachable, wait_until_up,
};

#[tokio::test]
async fn unknown_keys_receive_no_data() {
    let one = first_server().await;
    let key = KeyPair::generate().unwrap();
    let endpoint = quinn::Endpoint::client(any_port()).unwrap();
    for protocol in [&b"knot-peer/1"[..], agent::ALPN, join::ALPN] {
        let chain = vec![key.self_signed("stranger").unwrap()];
        let accept = Accept::Known(Arc::new(|_| KeyStatus::Accepted));
        let config = tls::client_config(&key, chain, accept, protocol).unwrap();
        let connecting = endpoint.connect_with(config, one.address, "knot").unwrap();
        // In TLS 1.3, the client completes its handshake before the server has checked the client's
        // key.
        let Ok(connection) = connecting.await else { continue };
        let response = async {
            let (mut send, mut receive) = connection.open_bi().await.ok()?;
            send.write_all(&[0; 64]).await.ok()?;
            receive.read_chunk(1, true).await.ok()?
        };
        assert!(response.await.is_none(), "the server sent data to an unknown key");
        let reason = connection.closed().await;
        assert!(matches!(reason, quinn::ConnectionError::ConnectionClosed(_)), "{reason}");
    }
}

/// The first frame of a peer, as specified in knot-core/protocol/WIRE.md.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Hello {
    pub(super) server: ServerId,
    pub(super) run: u64,
    pub(super) process: Uuid,
    pub(super) accepts: Vec<KeyFingerprint>,
    pub(super) now: Timestamp,
    pub(super) protocol: Protocols,
}

/// A connection with the key of a server, but without a server behind it: it never responds.
pub(crate) struct Impersonator {
    connection: quinn::Connection,
    _send: quinn::SendStream,
    receive: quinn::RecvStream,
}

pub(crate) async fn impersonate(identity: &Identity, node: &Node) -> Impersonator {
    let endpoint = quinn::Endpoint::client(any_port()).unwrap();
    let accept = Accept::Known(Arc::new(|_| KeyStatus::Accepted));
    let chain = identity.chain(&identity.key).unwrap();
    let config = tls::client_config(&identity.key, chain, accept, b"knot-peer/1").unwrap();
    let connection = endpoint.connect_with(config, node.address, "knot").unwrap().await.unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    let hello = Hello {
        server: identity.server,
        run: u64::MAX,
        process: Uuid::new_v4(),
        accepts: Vec::new(),
        now: Timestamp::now(),
        protocol: Protocols::PEER,
    };
    wire::write_frame(&mut send, &hello, wire::MAX_UNAUTHENTICATED_FRAME).await.unwrap();
    let _: Option<Hello> =
        wire::read_frame(&mut receive, wire::MAX_UNAUTHENTICATED_FRAME).await.unwrap();
    eventually("the link is up", || async {
        node.net.links().is_linked(identity.server).then_some(())
    })
    .await;
    Impersonator { connection, _send: send, receive }
}

#[tokio::test]
async fn a_peer_that_missed_updates_gets_the_root_at_once() {
    let one = first_server().await;
    let two = join_through(&one, "two").await;
    let identity = Arc::clone(&two.identity);
    two.stop().await;
    wait_until_unreachable(&one, identity.server).await;
    let mut peer = impersonate(&identity, &one).await;
    // The peer does not read. So frames are queued, and dropped beyond 16 MiB. Each edit creates a
    // document, so the count in a root shows which edits that root covers.
    let (edits, before) = (90, one.replica.root().count);
    for n in 0..edits {
        let id = Id::from_uuid(Uuid::from_u128(n.into()));
        set_description(&one, id, &"x".repeat(200 << 10)).await;
    }
    let (mut received, mut covered) = (BTreeSet::new(), 0);
    let all = async {
        while (covered..edits).any(|n| !received.contains(&Uuid::from_u128(n.into()))) {
            match wire::read_frame(&mut peer.receive, wire::MAX_PEER_FRAME).await.unwrap().unwrap()
            {
                Message::Updates(updates) => {
                    received.extend(updates.changes.iter().map(|change| change.doc.uuid))
                }
                Message::Root { count, .. } => covered = covered.max(count.saturating_sub(before)),
                _ => {}
            }
        }
    };
    tokio::time::timeout(TIMEOUT, all).await.expect("some edits were never announced");
    assert!(
        (0..edits).any(|n| !received.contains(&Uuid::from_u128(n.into()))),
        "no frame was dropped"
    );
}

#[tokio::test]
async fn invalid_datagrams_are_ignored() {
    let one = first_server().await;
    let two = join_through(&one, "two").await;
    wait_until_up(&one, two.identity.server).await;
    let identity = Arc::clone(&two.identity);
    two.stop().await;
    wait_until_unreachable(&one, identity.server).await;

    let peer = impersonate(&identity, &one).await;
    let connection = &peer.connection;
    let announced = connection.read_datagram().await.unwrap();
    assert!(membership::decode(announced.clone()).is_ok());
    for n in 0..2_000_u32 {
        let mut junk = match n % 3 {
            0 => vec![n as u8; n as usize % 1_100],
            1 => [&announced[..41], &vec![n as u8; n as usize % 1_000]].concat(),
            _ => announced.to_vec(),
        };
        let at = n as usize % junk.len().max(1);
        if let Some(byte) = junk.get_mut(at) {
            *byte ^= 1 << (n % 8);
        }
        connection.send_datagram_wait(junk.into()).await.unwrap();
    }
    // The server still responds to a later request and keeps the link, but SWIM does not consider
    // the peer up.
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    wire::write_frame(&mut send, &"Echo", wire::MAX_UNAUTHENTICATED_FRAME).await.unwrap();
    let answer: Option<bool> =
        wire::read_frame(&mut receive, wire::MAX_UNAUTHENTICATED_FRAME).await.unwrap();
    assert_eq!(answer, Some(true));
    let reach = *one.net.links().watch().borrow().get(&identity.server).unwrap();
    assert!(reach.linked && !reach.up, "{reach:?}");
    set_description(&one, template(), "and it goes on").await;
}
