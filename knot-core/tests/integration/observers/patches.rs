//! Observers receive the keys that have changed.

use std::collections::BTreeMap;

use knot_core::{
    net::ObserverGrant,
    prelude::*,
    schema::Schema,
    sim::quic::{self, NetworkConditions, Storage},
    wire,
};
use tempfile::tempdir;
use tokio::time::{sleep, timeout};

use super::fixture::{Flag, PATIENCE, SECOND, Site, eventually, shows};

nested! { struct Usage { calls: Counter, plan: Field<String> } }
entity! { struct Meter("meter") { usage: Map<String, Nested<Usage>> } }
entity! { struct Page("page") { body: Text } }

/// Returns the sizes of all items and of all patches in a stopped observer's database.
fn stored(directory: &std::path::Path) -> [u32; 2] {
    let database = rusqlite::Connection::open(directory.join("observer.db")).unwrap();
    ["items", "patches"].map(|table| {
        let select = format!("SELECT coalesce(sum(length(body)), 0) FROM {table}");
        database.query_row(&select, [], |row| row.get(0)).unwrap()
    })
}

#[test]
fn an_observer_stores_the_edits_of_a_long_text_and_not_the_text() {
    quic::run(async {
        let (schema, directory) = (Schema::new().with::<Page>(), tempdir().unwrap());
        let site = Site::with(schema.with::<ObserverGrant>(), vec![Storage::Memory]).await;
        let pages = site.0.replica(0).unwrap().all::<Page>();
        pages.upsert("p", |page| page.body += &"word ".repeat(4_000)).await.unwrap();
        let ticket = site.0.net(0).unwrap().invite_observer().of::<Page>().await.unwrap();
        let at = || site.place(Observer::at(&directory).with::<Page>(), 1);
        at().join(&ticket).await.unwrap().stop().await;
        let is_equal = |observer: &Observer| {
            observer.all::<Page>().get("p").as_deref() == pages.get("p").as_deref()
        };
        let follow = async |edits: usize| {
            let observer = at().open().await.unwrap();
            assert!(is_equal(&observer), "it reads its patches");
            observer.wait_until_current(PATIENCE).await.unwrap();
            for _ in 0..edits {
                pages.edit("p", |page| page.body.insert_str(7, &"x".repeat(500))).await.unwrap();
                assert!(eventually(|| is_equal(&observer)).await);
            }
            observer.stop().await;
            stored(directory.path())
        };
        let [whole, _] = follow(0).await;
        let [item, patches] = follow(3).await;
        assert!(item == whole && (1_500..4_000).contains(&patches), "{item}, {patches}");
        let [item, patches] = follow(40).await;
        assert!(item > whole && (1..=item).contains(&patches), "{item}, {patches}");

        let database = rusqlite::Connection::open(directory.path().join("observer.db")).unwrap();
        database.execute("UPDATE patches SET sum = x'00'", []).unwrap();
        drop(database);
        let observer = at().open().await.unwrap();
        assert!(eventually(|| is_equal(&observer)).await, "it fetches a damaged document again");
        observer.stop().await;
        assert!(follow(1).await[1] > 0);

        let observer = at().open().await.unwrap();
        pages.delete("p").await.unwrap();
        assert!(eventually(|| is_equal(&observer)).await);
        observer.stop().await;
        assert_eq!(stored(directory.path())[1], 0);
    });
}

#[test]
fn one_addition_in_a_map_of_300_entries_takes_at_most_500_bytes() {
    const ADDITIONS: usize = 5;
    quic::run(async {
        let (schema, directory) = (Schema::new().with::<Meter>(), tempdir().unwrap());
        let site = Site::with(schema.with::<ObserverGrant>(), vec![Storage::Memory]).await;
        // Without reordering, nothing is sent twice.
        site.0.network().set_conditions(NetworkConditions { delay: 5..=5, loss: 0, duplicates: 0 });
        let meters = site.0.replica(0).unwrap().all::<Meter>();
        let tenant = |n| (format!("tenant-{n}"), Usage { calls: 1.into(), plan: "free".into() });
        meters.upsert("api", move |meter| meter.usage.extend((0..300).map(tenant))).await.unwrap();
        let ticket = site.0.net(0).unwrap().invite_observer().of::<Meter>().await.unwrap();
        let at = || site.place(Observer::at(&directory).with::<Meter>(), 1);
        let observer = at().join(&ticket).await.unwrap();
        let is_equal = |observer: &Observer| {
            *observer.all::<Meter>().get("api").unwrap() == *meters.get("api").unwrap()
        };
        // The probes for the size of packets end.
        sleep(5 * SECOND).await;

        let before = site.received(1);
        for _ in 0..ADDITIONS {
            let add = |meter: &mut Meter| meter.usage.get_mut("tenant-7").unwrap().calls += 1;
            meters.edit("api", add).await.unwrap();
            assert!(eventually(|| is_equal(&observer)).await);
        }
        let bytes = (site.received(1) - before) / ADDITIONS;
        assert!(bytes <= 500, "{bytes}");

        meters.edit("api", |meter| drop(meter.usage.remove("tenant-8"))).await.unwrap();
        assert!(eventually(|| is_equal(&observer)).await);
        observer.stop().await;
        site.partition(&[]);
        assert!(is_equal(&at().open().await.unwrap()));
    });
}

#[test]
fn an_observer_that_joins_during_edits_skips_the_patches_of_earlier_states() {
    quic::run(async {
        let site = Site::new(1).await;
        site.flags(0).upsert("dark", |flag| flag.note = "x".repeat(20_000)).await.unwrap();
        let ticket = site.invite().await;
        let edits = async {
            while site.grants(0).connected() == 0 {
                sleep(SECOND / 1_000).await;
            }
            for level in 1..=40 {
                site.set(0, "dark", level).await;
                sleep(SECOND / 500).await;
            }
        };
        let observer = site.place(Observer::in_memory().with::<Flag>(), 1);
        let (observer, ()) = tokio::join!(observer.join(&ticket), edits);
        let observer = observer.unwrap();
        let mut statuses = observer.watch_status();
        statuses.mark_unchanged();
        shows(&observer, &[("dark", 40)]).await;
        site.set(0, "dark", 41).await;
        shows(&observer, &[("dark", 41)]).await;
        assert!(!statuses.has_changed().unwrap(), "each patch that was applied has fitted");
    });
}

#[test]
fn an_observer_of_0_4_0_gets_the_checksum_of_all_fields() {
    #[derive(serde::Deserialize)]
    struct Frame {
        patch: Option<Summed>,
    }
    #[derive(serde::Deserialize)]
    struct Summed {
        sum: u64,
    }
    quic::run(async {
        let site = Site::new(1).await;
        site.flags(0).upsert("dark", |flag| flag.note = "x".repeat(2_000)).await.unwrap();
        let (_connection, _send, mut receive) = site.ask_for_flags(&site.invite().await, 2).await;
        let mut next = async |variant: &str| loop {
            let read = wire::read_frame::<_, BTreeMap<String, Frame>>(&mut receive, 10_000).await;
            if let Some(frame) = read.unwrap().unwrap().remove(variant) {
                break frame;
            }
        };
        timeout(PATIENCE, next("Compared")).await.unwrap();
        site.set(0, "dark", 1).await;
        let patch = timeout(PATIENCE, next("Patch")).await.unwrap().patch.unwrap();
        let fields = wire::encode(site.flags(0).get("dark").unwrap().fields()).unwrap();
        assert_eq!(
            patch.sum.to_be_bytes()[..],
            <sha2::Sha256 as sha2::Digest>::digest(&fields)[..8]
        );
    });
}

#[test]
fn conflicts_come_and_go_with_patches() {
    quic::run(async {
        let site = Site::new(2).await;
        site.flags(0).upsert("dark", |flag| flag.note = "x".repeat(2_000)).await.unwrap();
        let (observer, _) = site.follow(1).await;
        let has = async |conflicts: usize| {
            site.settle().await;
            let own = site.flags(0).get("dark").unwrap();
            let shown = || observer.all::<Flag>().get("dark").unwrap();
            assert!(eventually(|| shown().heads() == own.heads()).await);
            assert_eq!((shown().level, shown().conflicts().count()), (own.level, conflicts));
        };
        // No virtual time passes between these edits, so they are concurrent.
        tokio::join!(site.set(0, "dark", 1), site.set(1, "dark", 2));
        has(1).await;
        site.set(1, "dark", 3).await;
        has(1).await;
        site.flags(1).reset("dark", Flag::level, 3).await.unwrap();
        has(0).await;
    });
}

#[test]
fn an_observer_fetches_a_kind_again_if_a_patch_does_not_fit() {
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        site.flags(0).upsert("dark", |flag| flag.note = "x".repeat(2_000)).await.unwrap();
        let ticket = site.invite().await;
        site.observe(directory.path(), &ticket).await.stop().await;

        // As if a member with other merge rules had sent the view.
        let database = rusqlite::Connection::open(directory.path().join("observer.db")).unwrap();
        let read = database.query_row("SELECT body FROM items", [], |row| row.get(0));
        let mut body: Vec<u8> = read.unwrap();
        let note = body.windows(100).position(|part| part == [b'x'; 100]).unwrap();
        body[note + 50] = b'y';
        let sum = <sha2::Sha256 as sha2::Digest>::digest(&body)[..8].to_vec();
        assert_eq!(database.execute("UPDATE items SET body = ?1, sum = ?2", [body, sum]), Ok(1));
        drop(database);

        let observer = site.observe(directory.path(), &ticket).await;
        observer.wait_until_current(PATIENCE).await.unwrap();
        let differs = || observer.all::<Flag>().get("dark").unwrap().note.contains('y');
        assert!(differs());
        site.set(0, "dark", 1).await;
        shows(&observer, &[("dark", 1)]).await;
        assert!(!differs());
    });
}
