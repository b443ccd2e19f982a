//! Everything that knot-core asks of SQLite, once. `.ci/crates` also runs this file alone, with the oldest and the newest
//! rusqlite. So it uses no fixture.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use knot_core::{
    id::ServerId,
    prelude::*,
    replica::{Memo, Replica, Service},
    schema::Schema,
    store::{
        self, Store,
        memory::MemoryStore,
        sqlite::{SqliteStore, salvage},
    },
};
use uuid::Uuid;

const ME: ServerId = ServerId(Uuid::max());

entity! { struct Note("note") { text: Field<String> } }

fn start(store: impl Store + 'static) -> Result<(Service, Replica), store::Error> {
    Service::start(ME, Schema::new().with::<Note>(), Box::new(store))
}

fn open(path: &Path) -> Result<(Service, Replica), store::Error> {
    start(SqliteStore::open(path)?)
}

fn texts(notes: &Documents<Note>) -> BTreeSet<String> {
    notes.list().iter().map(|note| note.text.clone()).collect()
}

fn has_text(directory: &Path, text: &str) -> bool {
    let mut files =
        fs::read_dir(directory).unwrap().filter_map(|file| fs::read(file.ok()?.path()).ok());
    files.any(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
}

#[tokio::test]
async fn a_database_is_locked_and_survives_a_crash_and_damage() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let (service, replica) = open(&file("knot.db")).unwrap();
    assert!(matches!(open(&file("knot.db")), Err(store::Error::InUse(_))));
    let (notes, memo) = (replica.all::<Note>(), Memo::new(|| Some("memo".into())));
    memo.scope(notes.insert(|note| note.text = "short".into())).await.unwrap();
    notes.insert(|note| note.text = "several pages ".repeat(1_000)).await.unwrap();
    let expected = texts(&notes);
    for end in ["db", "db-wal"] {
        fs::copy(file(&format!("knot.{end}")), file(&format!("crashed.{end}"))).unwrap();
    }
    service.stop().await;
    for name in ["knot.db", "crashed.db"] {
        let (service, replica) = open(&file(name)).unwrap();
        assert_eq!(texts(&replica.all()), expected, "{name}");
        assert_eq!(replica.take_memos().len(), 1, "{name}");
        service.stop().await;
    }

    let database = rusqlite::Connection::open(file("crashed.db")).unwrap();
    assert_eq!(database.execute("UPDATE documents SET kind = CAST(x'ff' AS TEXT)", []).unwrap(), 2);
    drop(database);
    assert!(matches!(open(&file("crashed.db")), Err(store::Error::Damaged(_))));

    let mut bytes = fs::read(file("knot.db")).unwrap();
    bytes[..16].fill(0);
    fs::write(file("knot.db"), bytes).unwrap();
    assert!(matches!(open(&file("knot.db")), Err(store::Error::Damaged(_))));
    let mut rest = MemoryStore::new();
    assert!(salvage(&file("knot.db"), ME, &mut rest).unwrap().is_complete());
    assert_eq!(texts(&start(rest).unwrap().1.all()), expected);
}

#[tokio::test]
async fn an_erasure_rewrites_the_databases_of_a_member_and_an_observer() {
    let (data, cache) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = Node::at(&data).with::<Note>().listen("127.0.0.1:0").create().await.unwrap();
    let notes = node.all::<Note>();
    notes.upsert("kept", |note| note.text = "PUBLIC".into()).await.unwrap();
    notes.upsert("erased", |note| note.text = "SECRET".into()).await.unwrap();
    let ticket = node.invite_observer().of::<Note>().await.unwrap();
    let observer = Observer::at(&cache).with::<Note>().join(ticket).await.unwrap();
    let has_secret = || [&data, &cache].map(|directory| has_text(directory.path(), "SECRET"));
    assert_eq!(has_secret(), [true, true]);

    let mut updates = observer.all::<Note>().watch();
    assert_eq!(updates.existing().len(), 2);
    notes.erase("erased").await.unwrap();
    let update = tokio::time::timeout(Duration::from_secs(60), updates.next()).await.unwrap();
    assert!(matches!(update, Update::Deleted(_)));
    observer.stop().await;
    node.stop().await;
    assert_eq!(has_secret(), [false, false]);
    let observer = Observer::at(&cache).with::<Note>().open().await.unwrap();
    assert_eq!(texts(&observer.all()), ["PUBLIC".to_owned()].into());
}
