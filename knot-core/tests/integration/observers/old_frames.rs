//! Observers and members that know only the frames of 0.2.0, which 0.3.0 has not changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use knot_core::{
    KeyFingerprint,
    id::{ChangeHash, DocId, ServerId},
    net::tls::{self, KeyStatus},
    observer::Status,
    prelude::*,
    schema::View,
    sim::quic,
    wire,
};
use quinn::{Endpoint, TokioRuntime};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::fixture::{Flag, OBSERVER, SECOND, Site, shows};

const PROTOCOL: &[u8] = b"knot-observer/1";
const MAX_FRAME: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Hello {
    kinds: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Serialize)]
struct Page {
    held: [u8; 0],
    is_last: bool,
}

#[derive(Serialize, Deserialize)]
struct Members {
    addresses: BTreeMap<ServerId, String>,
    keys: BTreeMap<KeyFingerprint, ServerId>,
    removed: BTreeSet<ServerId>,
    retired: BTreeSet<KeyFingerprint>,
}

#[derive(Serialize, Deserialize)]
enum Item {
    Document { doc: DocId, heads: Vec<ChangeHash>, view: View },
}

#[derive(Serialize, Deserialize)]
enum Frame {
    Members { members: Members },
    Item { item: Item },
    NextPage {},
    Compared { awaited: u64 },
}

#[test]
fn old_observers_follow_new_members_and_new_observers_follow_old_ones() {
    quic::run(async {
        let mut site = Site::new(2).await;
        site.flags(0).upsert("dark", |flag| flag.note = "x".repeat(2_000)).await.unwrap();
        let ticket = site.invite().await;
        site.partition(&[&[0, OBSERVER]]);
        // For this observer, the member encodes patches.
        let new = site.place(Observer::in_memory().with::<Flag>(), 1).join(&ticket).await.unwrap();

        let old = site.dial(&ticket, PROTOCOL, 2).await.unwrap();
        let (mut send, mut receive) = old.open_bi().await.unwrap();
        let hello = Hello { kinds: [("flag".to_owned(), BTreeMap::new())].into() };
        wire::write_frame(&mut send, &hello, MAX_FRAME).await.unwrap();
        wire::write_frame(&mut send, &Page { held: [], is_last: true }, MAX_FRAME).await.unwrap();
        sleep(3 * SECOND).await;
        site.set(0, "dark", 1).await;
        let mut frames = Vec::<Frame>::new();
        while let Ok(frame) = timeout(SECOND, wire::read_frame(&mut receive, MAX_FRAME)).await {
            frames.push(frame.unwrap().unwrap());
        }
        assert!(matches!(new.status(), Status::MemberCutOff(..)), "{}", new.status());
        new.stop().await;

        // An old member takes the place of the new one, and repeats what the old observer has understood.
        site.0.stop(0).await;
        let identity = site.0.identity(0).unwrap();
        let (chain, any) = (identity.chain(&identity.key), Arc::new(|_: &_| KeyStatus::Accepted));
        let config = tls::server_config(&identity.key, chain.unwrap(), any, &[PROTOCOL]).unwrap();
        let socket = site.0.network().socket(0, site.0.address(0).unwrap());
        let runtime = Arc::new(TokioRuntime);
        let member =
            Endpoint::new_with_abstract_socket(tls::endpoint(), Some(config), socket, runtime)
                .unwrap();
        let serve = async {
            let connection = loop {
                // A late packet of an earlier connection can look like a caller.
                if let Ok(connection) = member.accept().await.unwrap().await {
                    break connection;
                }
            };
            let (mut send, mut receive) = connection.accept_bi().await.unwrap();
            let hello: Option<Hello> = wire::read_frame(&mut receive, MAX_FRAME).await.unwrap();
            assert!(hello.unwrap().kinds.contains_key("flag"));
            for frame in &frames {
                wire::write_frame(&mut send, frame, MAX_FRAME).await.unwrap();
            }
            (connection, send, receive)
        };
        let observer = site.place(Observer::in_memory().with::<Flag>(), 3);
        let (observer, _open) = tokio::join!(observer.join(&ticket), serve);
        let observer = observer.unwrap();
        shows(&observer, &[("dark", 1)]).await;
        assert_eq!(observer.status(), Status::Current(site.0.id(0).unwrap()));
    });
}
