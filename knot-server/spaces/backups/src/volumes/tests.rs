//! Tests of repositories in a directory, with streams that no honest file system would produce.

mod beside;
mod on_keepers;

use std::{fs, process::Command};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use knot_core::{
    agent::files::{Entry, FileTime, Item, Kind, MAX_DATA, Problem, Stamp},
    model::Tree,
};
use knot_records::Snapshot;
use tempfile::TempDir;

use super::*;
use crate::bucket::{Bucket, Location};

/// A home directory that sends one list of items at each reading, after its root.
struct Script(parking_lot::Mutex<Vec<Vec<Item>>>);

impl Source for Script {
    fn trees(&self) -> Vec<Tree> {
        vec![Tree::Home]
    }

    fn read(&self, _: Tree, known: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        let items =
            [vec![Item::Entry(entry(b"", Kind::Directory))], self.0.lock().remove(0)].concat();
        let unchanged = items.iter().filter_map(|item| match item {
            Item::Unchanged(entry) => entry.stamp(),
            _ => None,
        });
        assert!(unchanged.into_iter().all(|stamp| known.contains(&stamp)), "unknown stamp");
        stream::iter(items.into_iter().map(Ok).chain([Err("agent lost".to_owned())])).boxed()
    }
}

fn entry(path: &'static [u8], kind: Kind) -> Entry {
    let changed = Some(FileTime(7, 1));
    Entry { path: path.into(), kind, mode: 0o700, changed, inode: 1, links: 1, ..Entry::default() }
}

fn file(content: &'static str) -> Vec<Item> {
    let kind = Kind::File { size: content.len() as u64 };
    vec![Item::Entry(entry(b"file", kind)), Item::Data(content.into()), Item::End]
}

struct Store {
    directory: TempDir,
    destination: Destination,
    repository: Repository,
    gate: Gate,
}

impl Store {
    async fn create() -> Self {
        Self::named("server-key").await
    }

    async fn named(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let location =
            Location { url: directory.path().display().to_string(), ..Location::default() };
        let bucket = Bucket::open(&location, Uuid::nil()).unwrap();
        let volume_keys = [("key".to_owned(), "secret".to_owned())].into();
        let destination = Destination { location, bucket, volume_keys };
        let repository = Repository::new(&destination, name, None).unwrap();
        repository.create().await.unwrap();
        Self { directory, destination, repository, gate: Gate::default() }
    }

    async fn write(
        &self,
        readings: &[Vec<Item>],
        previous: Option<&Snapshot>,
    ) -> Result<Snapshot, Error> {
        let writer = Writer::new(&self.repository, &self.gate).await?;
        let script = Script(readings.to_vec().into());
        let draft = writer.write(&script, previous.map(|one| &one.reference)).await?;
        assert!(script.0.lock().is_empty(), "too few readings");
        draft.commit("host".to_owned(), Snapshot::default()).await
    }

    /// Returns the items of a snapshot after its root.
    async fn read(&self, snapshot: &Snapshot) -> Vec<Item> {
        let reader = Reader::open(&self.repository, &snapshot.reference.id, None).await.unwrap();
        let (sender, mut items) = tokio::sync::mpsc::channel(1_000);
        reader.send(&Tree::Home, sender).await.unwrap();
        std::iter::from_fn(|| items.try_recv().ok()).skip(1).collect()
    }

    async fn objects(&self, kind: &str) -> Vec<bucket::Object> {
        self.destination.bucket.list(&format!("volumes/server-key/{kind}")).await.unwrap()
    }

    fn check_with_restic(&self) {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", "secret").args(["check", "--read-data", "--no-cache", "-r"]);
        let path = self.directory.path().join(format!("{}/volumes/server-key", Uuid::nil()));
        let output = restic.arg(path).output();
        if knot_test_support::engine::have("restic", output.is_ok()) {
            assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        }
    }
}

#[tokio::test]
async fn an_archive_has_notes_about_the_files_that_it_replaces_or_deletes() {
    use std::io::Read as _;

    use sha2::{Digest as _, Sha256};

    let (store, mut readers) = (Store::create().await, Vec::new());
    let empty = |path: &'static [u8]| Item::Entry(entry(path, Kind::File { size: 0 }));
    let mut newer = file("new");
    newer.insert(0, empty(b"a"));
    newer.insert(3, empty(b"z"));
    for items in [file("old"), newer] {
        let id = store.write(&[items], None).await.unwrap().reference.id;
        readers.push(Reader::open(&store.repository, &id, None).await.unwrap());
    }
    for (path, deletes, expected) in [
        ("home", false, "P file, 0 file"),
        ("home", true, "R a, P file, 0 file, R z"),
        ("home/none", true, "R a, R file, R z"),
    ] {
        let today = Today { reader: readers[1].clone(), path: "home".into(), deletes };
        let pieces = readers[0].clone().pack(path.into(), Vec::new(), Some(today));
        let bytes = pieces.map(Result::unwrap).collect::<Vec<_>>().await.concat();
        let (mut archive, mut found) = (tar::Archive::new(bytes.as_slice()), Vec::new());
        for one in archive.entries().unwrap() {
            let (mut one, mut content) = (one.unwrap(), Vec::new());
            one.read_to_end(&mut content).unwrap();
            let kind = char::from(one.header().entry_type().as_byte());
            if kind == 'P' {
                assert_eq!(content, [&b"f\0\0\0\x03"[..], &Sha256::digest("new")[..]].concat());
            }
            found.push(format!("{kind} {}", one.path().unwrap().display()));
        }
        assert_eq!(found.join(", "), expected);
    }
}

#[tokio::test]
async fn entries_return_unchanged_also_after_pruning() {
    let store = Store::create().await;
    let odd = Entry {
        mode: 0o7654,
        user: 5,
        group: 6,
        modified: FileTime(-3, 5),
        attributes: vec![
            ("user.a".into(), Bytes::from_static(b"\0\xff")),
            ("user.\u{10ffff}\u{fffd}".into(), "valid".into()),
            (Bytes::from_static(b"user.\xff\xc3"), "invalid".into()),
        ],
        ..entry(b"a/\"\\\n\xff", Kind::File { size: 0 })
    };
    let link = entry(b"a.b", Kind::Symlink { target: Bytes::from_static(b"/\xfe") });
    let entries = [entry(b"a", Kind::Directory), odd, link, entry(b"b", Kind::Fifo)];
    let items = [entries.map(Item::Entry).to_vec(), file("kept")].concat();
    let kept = store.write(std::slice::from_ref(&items), None).await.unwrap();
    assert!(kept.is_complete(), "{:?}", kept.problems);
    let future = Entry { modified: FileTime(i64::MAX, u32::MAX), ..entry(b"a", Kind::Fifo) };
    let past = Entry { modified: FileTime(i64::MIN, 0), ..entry(b"b", Kind::Fifo) };
    store.write(&[vec![Item::Entry(future), Item::Entry(past), Item::End]], None).await.unwrap();
    let gone = store.write(&[file("gone")], None).await.unwrap();
    let slow = Reader::open(&store.repository, &gone.reference.id, None).await.unwrap();

    store.repository.forget(&gone.reference.id).await.unwrap();
    let Store { repository, gate, .. } = &store;
    Pruning { repository, gate, wait: PRUNE_WAIT, closed: None }.in_store().await.unwrap();
    assert_eq!(store.read(&kept).await, items);
    let pruned = Reader::open(&store.repository, &kept.reference.id, None).await.unwrap();
    assert!(pruned.indexed.get_tree(&slow.snapshot.tree).is_err());
    let (_, content) = slow.file(b"home/file").await.unwrap();
    assert_eq!(content.boxed().next().await.unwrap().unwrap(), "gone");
    store.check_with_restic();
}

#[tokio::test]
async fn only_reliable_content_is_taken_from_the_previous_snapshot() {
    let store = Store::create().await;
    let mut torn = file("torn");
    torn.insert(2, Item::Problem(Problem { path: "file".into(), cause: "changed".to_owned() }));
    let first = store.write(&[torn.clone(), torn.clone(), torn.clone()], None).await.unwrap();
    assert_eq!(first.problems, ["home/file: changed"]);
    assert_eq!(store.objects("snapshots").await.len(), 1);
    for (readings, previous) in
        [(vec![file("good")], Some(&first)), (vec![torn, file("good")], None)]
    {
        let snapshot = store.write(&readings, previous).await.unwrap();
        assert!(snapshot.is_complete());
        assert_eq!(store.read(&snapshot).await[1], Item::Data("good".into()));
    }

    let base = store.write(&[file("base")], None).await.unwrap();
    let same = entry(b"file", Kind::File { size: 4 });
    let unchanged = [vec![Item::Unchanged(same.clone()), Item::End]];
    let unchanged = store.write(&unchanged, Some(&base)).await.unwrap();
    assert_eq!((unchanged.added, store.read(&unchanged).await), (0, file("base")));
    for other in [Entry { inode: 2, ..same.clone() }, Entry { changed: None, ..same.clone() }] {
        let items = [vec![Item::Entry(other), Item::Data("next".into()), Item::End]];
        let snapshot = store.write(&items, Some(&base)).await.unwrap();
        assert_eq!(store.read(&snapshot).await[1], Item::Data("next".into()));
    }
    let lie = [vec![Item::Unchanged(Entry { changed: None, ..same }), Item::End]];
    assert!(matches!(store.write(&lie, Some(&base)).await, Err(Error::Dropped { .. })));
}

#[tokio::test]
async fn missing_files_are_named_and_a_test_finds_damage() {
    let store = Store::create().await;
    let size = 40 * MAX_DATA as u64;
    let items = vec![
        Item::Entry(entry(b"huge", Kind::File { size: 1 << 60 })),
        Item::Hole(1 << 60),
        Item::Entry(entry(b"large", Kind::File { size })),
        Item::Hole(size - 3),
        Item::Data("end".into()),
        Item::Entry(entry(b"lost", Kind::File { size })),
        Item::Hole(size - 1),
    ];
    let snapshot = store.write(&[items], None).await.unwrap();
    let expected = [
        "home/huge: a backup takes at most 4 TiB of a volume",
        "home/lost: this and all later files are missing: agent lost",
    ];
    assert_eq!(snapshot.problems, expected);

    let (scratch, before) = (store.directory.path().join("scratch"), store.objects("").await);
    let verified = verify(&store.destination, &snapshot.reference, &scratch, true).await.unwrap();
    assert_eq!(verified, Verified { files: 1, bytes: size });
    assert!(fs::read(scratch.join("home/large")).unwrap().ends_with(b"\0end"));
    assert_eq!(store.objects("").await, before);
    for pack in store.objects("data").await {
        let path = store.directory.path().join(Uuid::nil().to_string()).join(pack.name);
        let intact = fs::read(&path).unwrap();
        fs::write(&path, [&[!intact[0]], &intact[1..]].concat()).unwrap();
        fs::remove_dir_all(&scratch).unwrap();
        let damaged = verify(&store.destination, &snapshot.reference, &scratch, true).await;
        assert!(matches!(damaged, Err(Error::Damaged(..))), "{damaged:?}");
        fs::write(&path, intact).unwrap();
    }
}

/// Returns the items for words such as `directory/`, `file=content`, `unreadable!` and `changing~`.
fn items(words: &'static str) -> Vec<Item> {
    let problem = |path: &'static str, cause: &str| {
        vec![Item::Problem(Problem { path: path.into(), cause: cause.to_owned() })]
    };
    let items = words.split(' ').flat_map(|word| {
        match (word.split_once('='), word.split_at(word.len() - 1)) {
            (Some((path, content)), _) => {
                let kind = Kind::File { size: content.len() as u64 };
                vec![Item::Entry(entry(path.as_bytes(), kind)), Item::Data(content.into())]
            }
            (_, (path, "/")) => vec![Item::Entry(entry(path.as_bytes(), Kind::Directory))],
            (_, (path, "!")) => problem(path, "denied"),
            (_, (path, _)) => problem(path, Problem::CHANGED),
        }
    });
    items.chain([Item::End]).collect()
}

/// Restores the first snapshot, and returns the items after the root.
async fn restored(stores: &[&Store], all: &[Snapshot]) -> Vec<Item> {
    let open = |one: &Snapshot| {
        let store = stores.iter().find(|store| store.repository.name == one.reference.repository);
        let (repository, id) = (store.unwrap().repository.clone(), one.reference.id.clone());
        async move { Reader::open(&repository, &id, None).await.unwrap() }
    };
    let mut layers = Layers::new(open(&all[0]).await, &all[0]);
    for source in gaps::sources(&all[0], all) {
        let reader = match layers.in_repository(&source.reference.repository) {
            Some(newer) => newer.open_earlier(&source.reference.id).await.unwrap(),
            None => open(source).await,
        };
        layers.add(reader, source);
    }
    assert_eq!(layers.trees(), [Tree::Home]);
    let (sender, mut items) = tokio::sync::mpsc::channel(1_000);
    layers.send(&Tree::Home, sender).await.unwrap();
    std::iter::from_fn(|| items.try_recv().ok()).skip(1).collect()
}

#[tokio::test]
async fn only_missing_files_come_from_earlier_snapshots() {
    let (store, other) = tokio::join!(Store::create(), Store::named("other-key"));
    let first = items("a=1 d/ d/deleted=1 d/x=1 d/y=1 db=1 db-wal=1 e/ e/z=1");
    let second = items("a=2 d/ d/x=2 d/y! db=2 db-wal=2 e/ e/z=2");
    let third = items("a! d/ d! db=3 db~ e/ never! thesis=3");
    let mut interrupted = items("a=4 b=4");
    interrupted.pop();
    let mut all = [
        store.write(&[interrupted], None).await.unwrap(),
        store.write(&[third.clone(), third.clone(), third], None).await.unwrap(),
        store.write(&[second], None).await.unwrap(),
        other.write(&[first], None).await.unwrap(),
    ];
    let check = async |all: &[Snapshot], expected| {
        let mut found = restored(&[&store, &other], all).await;
        for item in &mut found {
            if let Item::Entry(entry) = item {
                entry.changed = Some(FileTime(7, 1));
            }
        }
        assert_eq!(found, items(expected));
    };
    assert!(gaps::of(&all[1]).changing_files);
    check(&all[1..], "a=2 d/ d/x=2 d/y=1 db=3 e/ thesis=3").await;
    check(&all, "a=2 d/ d/x=2 d/y=1 db=3 e/ thesis=3").await;
    check(&all[..1], "a=4 b=4").await;
    all[1].gaps.as_mut().unwrap().partial.insert("home/e".into());
    check(&all, "a=2 d/ d/x=2 d/y=1 db=3 e/ e/z=2 thesis=3").await;
}

#[tokio::test]
async fn every_byte_in_a_name_and_far_times_return_unchanged() {
    let store = Store::create().await;
    let entries = (1..=u8::MAX).filter(|byte| *byte != b'/').map(|byte| Entry {
        path: vec![byte, b'x', b'4', b'1', byte].into(),
        modified: FileTime((i64::from(byte) - 50) * 1_000_000_007, 999_999_999),
        attributes: vec![("user.empty".into(), Bytes::new())],
        ..entry(b"", Kind::File { size: 1 })
    });
    let items = entries.clone().flat_map(|one| [Item::Entry(one), Item::Data("1".into())]);
    let items = [Vec::from_iter(items.chain([Item::End]))];
    let first = store.write(&items, None).await.unwrap();
    let unchanged = entries.map(Item::Unchanged).chain([Item::End]).collect();
    let second = store.write(&[unchanged], Some(&first)).await.unwrap();
    assert_eq!(store.read(&second).await, items[0]);
}
