//! Tests of reading and writing trees, without a connection.

use std::{
    ffi::OsStr,
    fs::{self, File},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, symlink},
        net::UnixListener,
    },
    path::Path,
};

use knot_protocol::{
    agent::files::{Entry, Item, Kind, Sequence, Written},
    clock::Timestamp,
};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tempfile::tempdir;

use super::{read::read, write::write};

/// Returns a time so late that no change is recent.
fn later() -> Timestamp {
    Timestamp(i64::MAX)
}

fn stream(root: &Path, previous: &[Item], now: fn() -> Timestamp) -> Vec<Item> {
    let known = previous.iter().filter_map(|item| match item {
        Item::Entry(entry) => entry.stamp(),
        _ => None,
    });
    let mut items = Vec::new();
    let mut emit = |item| {
        items.push(item);
        Ok(())
    };
    read(&File::open(root).unwrap(), known.collect(), now, &mut emit).unwrap();
    items
}

fn apply(root: &Path, items: &[Item]) -> bool {
    write(File::open(root).unwrap(), items.iter().cloned()) == Written::Done { inexact: Vec::new() }
}

/// Returns everything about a tree that a copy has too.
fn contents(root: &Path) -> Vec<Item> {
    let portable = |item| match item {
        Item::Entry(entry) => Item::Entry(Entry { inode: 0, changed: None, ..entry }),
        item => item,
    };
    stream(root, &[], later).into_iter().map(portable).collect()
}

#[test]
fn a_second_stream_carries_only_changes_and_leaves_the_trees_equal() {
    let [from, to, outside] = [(); 3].map(|()| tempdir().unwrap());
    let at = |path: &str| from.path().join(path);
    fs::create_dir_all(at("old/inner")).unwrap();
    for name in ["same", "removed", "old/inner/file"] {
        fs::write(at(name), name).unwrap();
    }
    fs::hard_link(at("same"), at("twin")).unwrap();
    symlink(outside.path(), at("link")).unwrap();
    let first = stream(from.path(), &[], later);
    assert!(apply(to.path(), &first));

    // The link and the directory change places. The files in it keep their times.
    fs::remove_file(at("link")).unwrap();
    fs::rename(at("old"), at("link")).unwrap();
    symlink(outside.path(), at("old")).unwrap();
    fs::remove_file(at("removed")).unwrap();
    let second = stream(from.path(), &first, later);
    let data: Vec<_> = second.iter().filter(|item| matches!(item, Item::Data(_))).collect();
    assert_eq!(data, [&Item::Data("old/inner/file".into())]);
    assert!(apply(to.path(), &second));
    assert_eq!(contents(to.path()), contents(from.path()));
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);

    fs::write(to.path().join("same"), "").unwrap();
    assert!(!apply(to.path(), &second), "a damaged copy was accepted");
    assert!(!apply(to.path(), &first[..first.len() - 1]), "an interrupted stream was accepted");
}

#[test]
fn odd_names_links_and_fifos_arrive_unchanged() {
    let [from, to] = [(); 2].map(|()| tempdir().unwrap());
    let names = [&b"caf\xe8"[..], b"caf\xe9", b"new\nline", &[b'x'; 255]].map(OsStr::from_bytes);
    for name in names {
        fs::write(from.path().join(name), name.as_bytes()).unwrap();
    }
    let links = [("loop", OsStr::new("loop")), ("dangling", OsStr::from_bytes(b"\xff"))];
    for (name, target) in links {
        symlink(target, from.path().join(name)).unwrap();
    }
    mknodat(CWD, from.path().join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    let _socket = UnixListener::bind(from.path().join("socket")).unwrap();

    assert!(apply(to.path(), &stream(from.path(), &[], later)));
    for name in names {
        assert_eq!(fs::read(to.path().join(name)).unwrap(), name.as_bytes());
    }
    for (name, target) in links {
        assert_eq!(fs::read_link(to.path().join(name)).unwrap(), target);
    }
    let fifo = fs::metadata(to.path().join("fifo")).unwrap();
    assert_eq!(FileType::from_raw_mode(fifo.mode()), FileType::Fifo);
}

#[test]
fn a_file_is_sent_again_if_it_changed_recently_or_the_clock_was_set_back() {
    let root = tempdir().unwrap();
    fs::write(root.path().join("file"), "one").unwrap();
    let first = stream(root.path(), &[], || Timestamp(0));
    assert!(stream(root.path(), &first, later).contains(&Item::Data("one".into())));
}

#[test]
fn a_file_that_shrinks_while_it_is_read_is_named() {
    let root = tempdir().unwrap();
    let path = root.path().join("file");
    fs::write(&path, vec![1; 2 << 20]).unwrap();
    let (mut sequence, mut problems) = (Sequence::default(), Vec::new());
    let mut emit = |item| {
        sequence.accept(&item).unwrap();
        match item {
            Item::Data(_) => fs::write(&path, "short")?,
            Item::Problem(problem) => problems.push(problem.to_string()),
            _ => {}
        }
        Ok(())
    };
    read(&File::open(root.path()).unwrap(), Vec::new(), later, &mut emit).unwrap();
    assert_eq!(problems, ["/file: the file changed while it was read"]);
}

#[test]
fn zeros_become_holes() {
    let root = tempdir().unwrap();
    let directory = Entry { mode: 0o700, ..Entry::default() };
    let file = Entry { path: "file".into(), kind: Kind::File { size: 8_192 }, ..directory.clone() };
    let zeros = Item::Data(vec![0; 8_192].into());
    assert!(apply(root.path(), &[Item::Entry(directory), Item::Entry(file), zeros, Item::End]));
    let written = fs::metadata(root.path().join("file")).unwrap();
    assert_eq!((written.len(), written.blocks()), (8_192, 0));
}
