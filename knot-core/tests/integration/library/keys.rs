//! Natural keys that are deleted and created again.

use knot_core::{
    prelude::*,
    replica::{Cut, Replica},
    sync,
};

use super::fixture::{Flag, exchange, flag_replicas};

/// Returns the next update as text.
async fn next(updates: &mut Updates<Flag>) -> String {
    match updates.next().await {
        Update::Changed(flag) => format!("{} is {}", flag.natural_key().unwrap(), flag.percent),
        Update::Deleted(flag) => format!("{} was {}", flag.natural_key().unwrap(), flag.percent),
    }
}

/// Copies the changes of one document, and nothing else.
async fn send(from: &Replica, id: Id<Flag>, to: &Replica) {
    let mut documents = from.cut().since(&Cut::default()).documents;
    documents.retain(|one| one.doc == id.into());
    let changes = from.export(&documents).await.unwrap();
    to.merge(sync::Updates { changes, ..sync::Updates::default() }).await.unwrap();
}

#[tokio::test]
async fn key_created_again_on_both_sides() {
    let [left, right] = flag_replicas();
    let (here, there) = (left.all::<Flag>(), right.all::<Flag>());
    here.upsert("dark", |flag| flag.editors.insert("anna".to_owned())).await.unwrap();
    exchange(&left, &right).await;
    for flags in [&here, &there] {
        flags.delete("dark").await.unwrap();
        assert!(flags.get("dark").is_none());
    }
    let one = here.upsert("dark", |flag| flag.on = true).await.unwrap();
    let other = there.upsert("dark", |flag| flag.percent = 5).await.unwrap();
    assert_eq!(one.id, other.id);
    exchange(&left, &right).await;
    for flags in [&here, &there] {
        assert_eq!(*flags.get("dark").unwrap(), Flag { on: true, percent: 5, ..Flag::default() });
        assert_eq!(flags.list().len(), 1);
    }
}

#[tokio::test]
async fn new_document_arrives_before_the_old_tombstone() {
    let [left, right] = flag_replicas();
    let (here, there) = (left.all::<Flag>(), right.all::<Flag>());
    let old = here.upsert("dark", |flag| flag.percent = 1).await.unwrap().id;
    exchange(&left, &right).await;
    let (mut updates, by_percent) = (there.watch(), there.index(|flag| [flag.percent]));
    assert_eq!(by_percent.count(), 1);
    assert_eq!(next(&mut updates).await, "dark is 1");
    for percent in 2..=9 {
        here.delete("dark").await.unwrap();
        here.upsert("dark", move |flag| flag.percent = percent).await.unwrap();
    }

    let new = here.get("dark").unwrap().id();
    send(&left, new, &right).await;
    assert!(right.get(old).is_some() && there.get(old).is_none());
    assert_eq!(there.list().iter().map(Doc::id).collect::<Vec<_>>(), [new]);
    assert_eq!(by_percent.take(2).iter().map(Doc::id).collect::<Vec<_>>(), [new]);
    assert_eq!([next(&mut updates).await, next(&mut updates).await], ["dark was 1", "dark is 9"]);
    assert_eq!(there.upsert("dark", |flag| flag.percent += 1).await.unwrap().id, new);
    assert_eq!(next(&mut updates).await, "dark is 10");

    there.delete("dark").await.unwrap();
    assert!(there.list().is_empty(), "the old document must not return");
    assert_eq!(next(&mut updates).await, "dark was 10");
    there.upsert("dark", |flag| flag.percent = 11).await.unwrap();
    exchange(&left, &right).await;
    assert_eq!(here.get("dark").map(|flag| flag.percent), Some(11));
    assert_eq!(next(&mut updates).await, "dark is 11");
}

#[tokio::test]
async fn an_upsert_behind_a_deletion_creates_the_key_again() {
    let [replica] = flag_replicas();
    let flags = replica.all::<Flag>();
    flags.upsert("dark", |flag| flag.on = true).await.unwrap();
    let (deleted, created) =
        tokio::join!(biased; flags.delete("dark"), flags.upsert("dark", |flag| flag.percent = 1));
    assert_ne!(deleted.unwrap().id, created.unwrap().id);
    assert_eq!(*flags.get("dark").unwrap(), Flag { percent: 1, ..Flag::default() });
}
