//! Tests of reading and writing trees, without a connection.

mod mapped;

use std::{
    ffi::OsStr,
    fs::{self, File},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, symlink},
        net::UnixListener,
    },
    path::Path,
};

use knot_protocol::{
    agent::files::{Entry, Item, Kind, Purpose, Sequence, Written},
    clock::Timestamp,
};
use rustix::fs::{CWD, FileType, Mode, OFlags, XattrFlags, getxattr, mkdirat, mknodat, setxattr};
use tempfile::tempdir;

use super::{
    directory,
    read::{Wanted, read},
    write::write,
};

/// Returns a time so late that no change is recent.
fn later() -> Timestamp {
    Timestamp(i64::MAX)
}

fn stream(root: &Path, previous: &[Item], now: fn() -> Timestamp) -> Vec<Item> {
    let known = previous.iter().filter_map(|item| match item {
        Item::Entry(entry) => entry.stamp(),
        _ => None,
    });
    walk(root, Wanted { known: known.collect(), ..Wanted::default() }, now)
}

fn walk(root: &Path, wanted: Wanted, now: fn() -> Timestamp) -> Vec<Item> {
    let mut items = Vec::new();
    let mut emit = |item| {
        items.push(item);
        Ok(())
    };
    read(&File::open(root).unwrap(), wanted, now, &mut emit).unwrap();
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
    read(&File::open(root.path()).unwrap(), Wanted::default(), later, &mut emit).unwrap();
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

#[test]
fn small_holes_stay_also_if_a_stream_has_zeros_for_them() {
    let [from, to] = [(); 2].map(|()| tempdir().unwrap());
    let file = File::create(from.path().join("file")).unwrap();
    file.write_all_at(b"a", 0).unwrap();
    file.write_all_at(b"b", 20_000).unwrap();
    file.set_len(50_000).unwrap();
    let (content, sparse) = (fs::read(from.path().join("file")).unwrap(), contents(from.path()));
    assert!(sparse.iter().any(|item| matches!(item, Item::Hole(_))));
    let chunks = content.chunks(9_999).map(|chunk| Item::Data(chunk.to_vec().into()));
    let dense = sparse[..2].iter().cloned().chain(chunks).chain([Item::End]).collect();
    for items in [sparse, dense] {
        assert!(apply(to.path(), &items));
        let copy = to.path().join("file");
        assert_eq!(fs::read(&copy).unwrap(), content);
        assert_eq!(fs::metadata(copy).unwrap().blocks(), file.metadata().unwrap().blocks());
    }
}

#[test]
fn entries_of_all_types_keep_their_hard_links_and_access_control_lists() {
    let [from, to] = [(); 2].map(|()| tempdir().unwrap());
    let at = |path: &str| from.path().join(path);
    mknodat(CWD, at("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    symlink("nowhere", at("link")).unwrap();
    for name in ["fifo", "link"] {
        fs::hard_link(at(name), at(&format!("{name}2"))).unwrap();
    }
    // The version, and then the rights of the owner, 40 users, the group, the mask and all others.
    let users = (1..=40).flat_map(|user| [0x6_0002, user]);
    let list = [2, 0x6_0001, !0].into_iter().chain(users).chain([0x4, !0, 0x6_0010, !0, 0x20, !0]);
    let (name, list) = ("system.posix_acl_access", Vec::from_iter(list.flat_map(u32::to_le_bytes)));
    setxattr(at("fifo"), name, &list, XattrFlags::empty()).unwrap();
    let root = File::open(from.path()).unwrap();
    let deep = (0..20).fold(root.try_clone().unwrap(), |parent, _| {
        mkdirat(&parent, &[b'd'; 255][..], Mode::RWXU).unwrap();
        directory::open(&parent, &[b'd'; 255], OFlags::DIRECTORY).unwrap()
    });
    fs::write(at("file"), "content").unwrap();
    directory::link(&root, b"file", &deep, b"far").unwrap();

    assert!(apply(to.path(), &stream(from.path(), &[], later)));
    assert_eq!(contents(to.path()), contents(from.path()));
    let mut copied = vec![0; list.len()];
    getxattr(to.path().join("fifo"), name, &mut copied[..]).unwrap();
    assert_eq!(copied, list);
}

#[test]
fn a_device_is_left_out_without_a_problem() {
    let (mut items, devices) = (Vec::new(), File::open("/dev").unwrap());
    let mut emit = |item| {
        items.push(item);
        Ok(())
    };
    let mut walk = super::read::Walk::new(Wanted::default(), later, &mut emit);
    walk.visit(&devices, b"null", &"null".into(), 1).unwrap();
    assert_eq!(items, []);
}

#[test]
fn a_scope_limits_the_directories_the_content_and_the_stamps() {
    let root = tempdir().unwrap();
    fs::create_dir_all(root.path().join("a/b")).unwrap();
    fs::write(root.path().join("a/log"), "line").unwrap();
    fs::write(root.path().join("a/b/deep"), "deep").unwrap();
    let below_a = |purpose| {
        let mut wanted = Wanted::default();
        wanted.scope.purpose = purpose;
        wanted.scope.open = ["".into(), "a".into()].into();
        let word = |item| match item {
            Item::Entry(entry) => format!("{:?} {}", entry.path, entry.changed.is_some()),
            Item::Unchanged(entry) => format!("{:?} unchanged", entry.path),
            other => format!("{other:?}"),
        };
        Vec::from_iter(walk(root.path(), wanted, later).into_iter().skip(2).map(word)).join(", ")
    };
    assert_eq!(below_a(Purpose::Copy), r#"b"a/b" true, b"a/log" true, Data(b"line"), End"#);
    assert_eq!(below_a(Purpose::Capture), r#"b"a/b" true, b"a/log" false, Data(b"line"), End"#);
    assert_eq!(below_a(Purpose::Compare), r#"b"a/b" true, b"a/log" unchanged, End"#);
}
