//! Databases with damaged pages, logs and rows.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use knot_core::{
    id::{Id, ServerId},
    replica::{Replica, Service},
    schema::Schema,
    store::{
        Error,
        memory::MemoryStore,
        sqlite::{Salvaged, SqliteStore, salvage},
    },
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rusqlite::Connection;
use uuid::Uuid;

use crate::{
    cluster::fixture::eventually,
    replica::{ANNA, ME, Note, note, start, write},
    wires::Wires,
};

const PAGE: usize = 4_096;

fn texts(replica: &Replica) -> BTreeMap<Id<Note>, String> {
    replica.list::<Note>().iter().map(|note| (note.id(), note.text.clone())).collect()
}

fn in_memory(me: ServerId, store: MemoryStore) -> (Service, Replica) {
    Service::start(me, Schema::new().with::<Note>(), Box::new(store)).unwrap()
}

fn peer() -> (Service, Replica) {
    in_memory(ServerId(Uuid::max()), MemoryStore::new())
}

fn salvaged(path: &Path) -> (Salvaged, Replica) {
    let mut store = MemoryStore::new();
    (salvage(path, ME, &mut store).unwrap(), in_memory(ME, store).1)
}

fn database() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("knot.db");
    (directory, path)
}

#[tokio::test]
async fn a_salvage_loses_at_most_the_damaged_page_and_admits_each_loss() {
    let (_directory, path) = database();
    let (service, whole) = start(&path);
    for n in 0..100 {
        // Some rows span several pages.
        write(&whole, n, ANNA, &format!("{n} ").repeat(if n % 50 == 1 { 3_000 } else { 30 })).await;
        whole.publish_record(note(n), &(n as u8)).await.unwrap();
    }
    whole.delete(note(0), ANNA).await.unwrap();
    service.stop().await;
    let (bytes, expected) = (fs::read(&path).unwrap(), texts(&whole));
    assert!(salvaged(&path).0.is_complete());

    let mut random = StdRng::seed_from_u64(1);
    for (page, zeroed) in (0..bytes.len() / PAGE).flat_map(|page| [(page, true), (page, false)]) {
        let mut damaged = bytes.clone();
        let content = &mut damaged[page * PAGE..][..PAGE];
        match zeroed {
            true => content.fill(0),
            false => (0..40).for_each(|_| content[random.random_range(0..PAGE)] = random.random()),
        }
        fs::write(&path, damaged).unwrap();
        let (report, replica) = salvaged(&path);
        let left = texts(&replica);
        assert!(left.len() >= 75, "page {page}: only {} are left", left.len());
        assert!(left.iter().all(|(id, text)| expected.get(id) == Some(text)), "page {page}");
        assert_eq!(left.len() + report.incomplete.len(), expected.len(), "page {page}");
        assert!(!report.is_complete() || replica.root() == whole.root(), "page {page}");
    }
}

#[tokio::test]
async fn a_damaged_log_is_noticed_but_a_torn_last_commit_is_no_damage() {
    let [(_first, path), (_second, copy)] = [database(), database()];
    let (service, replica) = start(&path);
    for n in 0..20 {
        write(&replica, n, ANNA, "acknowledged").await;
    }
    let log = fs::read(path.with_extension("db-wal")).unwrap();
    let crash = |flipped: usize| {
        let mut log = log.clone();
        log[flipped] ^= 1;
        fs::copy(&path, &copy).unwrap();
        fs::write(copy.with_extension("db-wal"), log).unwrap();
        SqliteStore::open(&copy).map(drop)
    };
    let in_frame = |n: usize| 32 + n * (PAGE + 24) + 24 + PAGE / 2;
    let frames = log[32..].chunks(PAGE + 24).take_while(|frame| frame[..4] != [0; 4]).count();
    crash(in_frame(frames - 1)).unwrap();
    // The salt and the checksum of the header, the salt of a frame, and a page.
    for flipped in [16, 24, 40, in_frame(frames / 2)] {
        assert!(matches!(crash(flipped), Err(Error::Damaged(_))), "{flipped}");
    }
    assert_eq!(texts(&salvaged(&copy).1), texts(&replica));
    service.stop().await;
}

#[tokio::test]
async fn an_unsent_edit_returns_once_a_peer_supplies_its_lost_parent() {
    let (_directory, path) = database();
    let ((service, replica), (_peer, other)) = (start(&path), peer());
    let wires = Wires::connect(&replica, &other).await;
    write(&replica, 1, ANNA, "sent").await;
    eventually("the peer has the first edit", || async { other.get(note(1)) }).await;
    wires.cut().await;
    write(&replica, 1, ANNA, "unsent").await;
    service.stop().await;
    let damage = "UPDATE changes SET sum = x'' WHERE number = (SELECT min(number) FROM changes)";
    Connection::open(&path).unwrap().execute(damage, []).unwrap();

    let (_, replica) = salvaged(&path);
    assert!(replica.get(note(1)).is_none());
    let _wires = Wires::connect(&replica, &other).await;
    eventually("the edit is back", || async {
        replica.get(note(1)).filter(|note| note.text == "unsent")
    })
    .await;
}

#[tokio::test]
async fn change_in_wrong_document() {
    let (_directory, path) = database();
    let (service, replica) = start(&path);
    write(&replica, 1, ANNA, "own").await;
    write(&replica, 2, ANNA, "foreign").await;
    service.stop().await;
    let damage = "UPDATE changes SET document = 1, number = 64 WHERE document = 2";
    assert_eq!(Connection::open(&path).unwrap().execute(damage, []), Ok(1));

    let ((_service, replica), (_peer, other)) = (start(&path), peer());
    let _wires = Wires::connect(&replica, &other).await;
    eventually("the peer has the document", || async { other.get(note(1)) }).await;
    for replica in [replica, other] {
        assert_eq!(replica.history(note(1)).await.unwrap().len(), 1);
        assert_eq!(replica.get(note(1)).unwrap().text, "own");
    }
}
