//! Starting observers: their directories, their tickets, and their first data.

use knot_core::{
    observer::{self, Status},
    prelude::*,
    sim::quic,
};
use tempfile::tempdir;

use super::fixture::{Flag, PATIENCE, Site, eventually, levels, shows};

#[tokio::test]
async fn observers_follow_a_node_and_start_without_it() {
    let directory = tempdir().unwrap();
    let node = Node::at(directory.path().join("node")).with::<Flag>().listen("127.0.0.1:0");
    let node = node.create().await.unwrap();
    node.all::<Flag>().upsert("dark", |flag| flag.level = 1).await.unwrap();
    let ticket = node.invite_observer().of::<Flag>().named("edge").await.unwrap().to_string();
    assert_eq!(node.observers().list()[0].name, "edge");

    let at = || Observer::at(directory.path().join("observer")).with::<Flag>();
    assert!(matches!(at().open().await, Err(observer::Error::NoTicket)));
    let member_ticket = node.invite().await.unwrap().to_string();
    assert!(matches!(at().join(&member_ticket).await, Err(observer::Error::Ticket(_))));
    assert!(matches!(Observer::in_memory().join(&ticket).await, Err(observer::Error::NoTypes)));
    let stored = at().join(&ticket).await.unwrap();
    let in_memory = Observer::in_memory().with::<Flag>().join(&ticket).await.unwrap();
    assert_eq!(levels(&stored)["dark"], 1);
    assert!(matches!(at().open().await, Err(observer::Error::InUse(_))));

    node.all::<Flag>().upsert("dark", |flag| flag.level = 2).await.unwrap();
    for observer in [stored, in_memory] {
        shows(&observer, &[("dark", 2)]).await;
        observer.stop().await;
    }
    node.stop().await;
    let alone = at().open().await.unwrap();
    assert_eq!((levels(&alone)["dark"], alone.status().is_connected()), (2, false));
    alone.stop().await;

    let other = Node::at(directory.path().join("other")).with::<Flag>().listen("127.0.0.1:0");
    let other = other.create().await.unwrap();
    let ticket = other.invite_observer().of::<Flag>().await.unwrap().to_string();
    assert!(matches!(at().join(&ticket).await, Err(observer::Error::OtherCluster)));
    other.stop().await;
}

#[test]
fn a_first_start_needs_a_member_and_a_later_one_fetches_only_differences() {
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        let ticket = site.invite().await;
        site.partition(&[&[0]]);
        let first = site.place(Observer::at(&directory).with::<Flag>(), 1);
        let failed = first.join(&ticket.to_string()).await.unwrap_err();
        assert!(matches!(failed, observer::Error::NotCurrent(Status::Disconnected(_))), "{failed}");
        site.0.network().heal();

        // More than one page, which ends among the records.
        for n in 0..700 {
            let flags = site.flags(0);
            let saved = flags.upsert(n.to_string(), |flag| flag.note = "x".repeat(500)).await;
            site.0.replica(0).unwrap().publish_record(saved.unwrap().id, &n).await.unwrap();
        }
        site.observe(directory.path(), &ticket).await.stop().await;
        let flags = site.flags(0).list();
        for flag in [&flags[0], &flags[699]] {
            site.flags(0).edit(flag, |flag| flag.level = 1).await.unwrap();
            site.0.replica(0).unwrap().publish_record(flag.id(), &-1).await.unwrap();
        }
        let received = || site.received(1);
        let before = received();
        let observer = site.observe(directory.path(), &ticket).await;
        observer.wait_until_current(PATIENCE).await.unwrap();
        assert!(received() - before < before / 10, "{} and {before}", received());
        assert_eq!(levels(&observer).into_values().sum::<u64>(), 2);
        for flag in &flags {
            let published = site.0.replica(0).unwrap().all_records::<i64>(flag.id());
            assert_eq!(observer.records::<i64>(flag.id()), published);
        }
    });
}

#[test]
fn damaged_rows_are_fetched_again_and_a_new_ticket_keeps_the_data() {
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        site.set(0, "dark", 1).await;
        let ticket = site.invite().await;
        site.observe(directory.path(), &ticket).await.stop().await;
        let database = rusqlite::Connection::open(directory.path().join("observer.db")).unwrap();
        assert_eq!(database.execute("UPDATE items SET sum = x'00'", []), Ok(1));
        drop(database);
        let observer = site.observe(directory.path(), &ticket).await;
        assert_eq!(levels(&observer)["dark"], 1);

        site.grants(0).revoke(ticket.grant()).await.unwrap();
        assert!(eventually(|| observer.status() == Status::Revoked).await);
        observer.stop().await;
        site.set(0, "dark", 2).await;
        let observer = site.observe(directory.path(), &site.invite().await).await;
        assert_eq!(levels(&observer)["dark"], 1);
        shows(&observer, &[("dark", 2)]).await;
    });
}
