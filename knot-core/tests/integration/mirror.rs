//! A replica that stands in for a server's store.

use std::time::Duration;

use knot_core::{
    id::ServerId,
    replica::{CommitError, EditError, Replica, Service},
    schema::Schema,
    store::memory::MemoryStore,
};
use uuid::Uuid;

use crate::{
    replica::{ANNA, ME, Note, note, start, write},
    wires::Wires,
};

#[tokio::test]
async fn a_mirror_overrules_nothing_that_only_the_real_store_has() {
    let in_memory = |me| {
        Service::start(me, Schema::new().with::<Note>(), Box::new(MemoryStore::new())).unwrap().1
    };
    let shows = async |replica: &Replica, value: u32| {
        let mut changes = replica.watch(&[]);
        let shown = async {
            while replica.record::<u32>(note(1), ME) != Some(value) {
                changes.next().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), shown).await.unwrap();
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("knot.db");
    let peer = in_memory(ServerId(Uuid::from_u128(2)));
    let (service, real) = start(&path);
    write(&real, 1, ANNA, "shared").await;
    real.publish_record(note(1), &1_u32).await.unwrap();
    let wires = Wires::connect(&real, &peer).await;
    shows(&peer, 1).await;
    wires.cut().await;
    real.publish_record(note(1), &2_u32).await.unwrap();
    service.stop().await;

    let mirror = in_memory(ME);
    mirror.make_mirror();
    let wires = Wires::connect(&mirror, &peer).await;
    shows(&mirror, 1).await;
    assert_eq!(mirror.root(), peer.root());
    let refused = mirror.delete(note(1), ANNA).await;
    assert!(matches!(refused, Err(EditError::Commit(CommitError::Mirror))));
    wires.cut().await;

    let (_service, real) = start(&path);
    let _wires = Wires::connect(&real, &peer).await;
    shows(&peer, 2).await;
}
