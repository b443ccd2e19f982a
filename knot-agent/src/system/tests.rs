//! Tests of systems, with a directory in place of a container's root.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    path::PathBuf,
};

use knot_protocol::agent::{files::Item, system::Layout};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{baseline::Baseline, job::System, stream::copy, *};

fn open(path: &Path) -> File {
    directory::open_root(path).unwrap()
}

/// Returns a system that has not started yet.
fn image() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for path in ["a/a", "a/b/a", "a/b/b", "b/a", "c", "run/postgresql/keep", "tmp/keep"] {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "image").unwrap();
    }
    symlink("../a", root.path().join("b/b")).unwrap();
    Baseline::write(&open(root.path())).unwrap();
    root
}

fn packed(system: &Path) -> TempDir {
    let tree = tempfile::tempdir().unwrap();
    copy(&open(tree.path()), |emit| read(&open(system), Default::default(), emit)).unwrap();
    tree
}

/// Returns the mode and the content of every entry outside the directory of knot.
fn entries(root: &Path) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let (mut all, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let found = path.symlink_metadata().unwrap();
            let content = match fs::read_link(&path) {
                Ok(target) => target.into_os_string().into_encoded_bytes(),
                Err(_) => fs::read(&path).unwrap_or_default(),
            };
            if !path.ends_with(".knot") {
                directories.extend(found.is_dir().then(|| path.clone()));
                all.insert(path.strip_prefix(root).unwrap().to_owned(), (found.mode(), content));
            }
        }
    }
    all
}

fn names(root: &Path) -> Vec<String> {
    entries(root).keys().map(|path| path.display().to_string()).collect()
}

/// Changes an entry in one of several ways, if it can.
fn edit(root: &Path, way: u8, path: &str) -> io::Result<()> {
    let path = root.join(path);
    let clear = || fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
    match way {
        0 => clear(),
        1 => fs::write(&path, "changed"),
        2 => clear().and(fs::create_dir(&path)),
        3 => clear().and(fs::write(&path, "")),
        4 => clear().and(symlink("nowhere", &path)),
        5 => fs::hard_link(root.join("c"), &path),
        _ => fs::set_permissions(&path, fs::Permissions::from_mode(0o4750)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn a_tree_turns_the_image_into_the_system(
        edits in prop::collection::vec((0..7_u8, r"[a-d](/([a-c]|\.knot-deleted(\.escaped)?)){0,2}"), 0..12),
        is_whole: bool,
        is_packed: bool,
        is_linked: bool,
    ) {
        let (system, other) = (image(), image());
        for (way, path) in edits {
            edit(system.path(), way, &path).ok();
        }
        if is_whole {
            fs::write(system.path().join(".knot/origin"), r#"{"is_whole": true}"#).unwrap();
            fs::write(other.path().join("a/of-another-build"), "").unwrap();
        }
        let (tree, mut layout) = (packed(system.path()), Layout::default());
        layout.is_whole = is_whole && !is_packed;
        let from = open(if is_packed { tree.path() } else { system.path() });
        if is_packed && is_linked {
            linked::link(&from, &open(other.path())).unwrap();
        }
        System::new(&from, is_packed, &layout).unpack(&open(other.path())).unwrap();
        prop_assert_eq!(entries(other.path()), entries(system.path()));
    }
}

#[test]
fn a_tree_has_only_changes_and_the_way_to_them() {
    let system = image();
    assert_eq!(names(packed(system.path()).path()), [""; 0]);
    assert_eq!(size(system.path(), None).0, 0);
    fs::write(system.path().join("a/b/a"), vec![1; 1 << 20]).unwrap();
    fs::remove_file(system.path().join("b/a")).unwrap();
    fs::write(system.path().join("tmp/secret"), "").unwrap();
    fs::write(system.path().join(".knot-boot"), "").unwrap();
    let tree = packed(system.path());
    assert_eq!(names(tree.path()), ["a", "a/b", "a/b/a", "b", "b/.knot-deleted"]);
    assert_eq!(fs::read(tree.path().join("b/.knot-deleted")).unwrap(), b"a\0");
    assert!(size(system.path(), None).0 >= 1 << 20);
}

#[test]
fn a_device_file_leaves_the_stream_complete() {
    use rustix::fs::{FileType, Mode, mknodat};
    let system = image();
    // Every user may create this one device.
    mknodat(open(system.path()), "a/device", FileType::CharacterDevice, Mode::RUSR, 0).unwrap();
    let mut check = |item| {
        assert!(!matches!(item, Item::Problem(_)), "{item:?}");
        Ok(())
    };
    read(&open(system.path()), Default::default(), &mut check).unwrap();
}

#[test]
fn a_damaged_baseline_hides_no_change() {
    let system = image();
    let path = system.path().join(".knot/baseline");
    let baseline = fs::read(&path).unwrap();
    fs::write(system.path().join("a/b/new"), "").unwrap();
    for length in (0..baseline.len()).step_by(7) {
        fs::write(&path, &baseline[..length]).unwrap();
        let tree = names(packed(system.path()).path());
        assert!(tree.contains(&"a/b/new".to_owned()), "{length}");
        assert!(!tree.iter().any(|name| name.ends_with(".knot-deleted")), "{length}");
    }
}

#[test]
fn a_start_leaves_only_the_image_in_temporary_directories() {
    let system = image();
    let (before, root) = (entries(system.path()), open(system.path()));
    fs::create_dir_all(system.path().join("tmp/build/deep")).unwrap();
    fs::write(system.path().join("run/postgresql/lock"), "").unwrap();
    symlink("../a", system.path().join("tmp/link")).unwrap();
    for path in TEMPORARY {
        enter::empty(&root, path, path, &Baseline::read(&root)).unwrap();
    }
    assert_eq!(entries(system.path()), before);
}

#[test]
fn a_copy_of_the_editor_is_not_a_change() {
    let system = image();
    fs::create_dir(system.path().join(".knot-editor-own")).unwrap();
    fs::write(system.path().join(".knot-editor-own/node"), "large").unwrap();
    assert!(!packed(system.path()).path().join(".knot-editor-own").exists());
}

fn mounted_at(point: &str) -> Layout {
    let mut layout = Layout::default();
    layout.after.push(point.to_owned());
    layout.volumes.insert(point.to_owned(), "new".to_owned());
    layout
}

/// Returns the next container of a system.
fn carried(system: &Path, layout: &Layout, volume: &Path) -> TempDir {
    let (root, next) = (open(system), image());
    let system = System::new(&root, false, layout);
    system.take_over(&open(image().path()), |_| Ok(open(volume))).unwrap();
    system.unpack(&open(next.path())).unwrap();
    next
}

#[test]
fn an_empty_volume_takes_the_files_away_also_behind_a_link_and_after_an_interruption() {
    let (system, volume) = (image(), tempfile::tempdir().unwrap());
    fs::write(system.path().join("a/key"), "secret").unwrap();
    fs::remove_file(system.path().join("a/b/a")).unwrap();
    for _ in 0..2 {
        let next = carried(system.path(), &mounted_at("/b/b"), volume.path());
        assert_eq!(entries(volume.path()), entries(&system.path().join("a")));
        assert_eq!(entries(next.path()), entries(image().path()));
        fs::remove_file(volume.path().join("key")).unwrap();
        fs::write(system.path().join(".knot-taken-new"), "").unwrap();
    }
}

#[test]
fn a_volume_with_files_hides_no_change() {
    let (system, volume) = (image(), tempfile::tempdir().unwrap());
    fs::write(system.path().join("a/notes"), "mine").unwrap();
    fs::create_dir(system.path().join(".covered")).unwrap();
    fs::write(volume.path().join("other"), "").unwrap();
    let next = carried(system.path(), &mounted_at("/a"), volume.path());
    assert_eq!(names(volume.path()), ["other"]);
    assert_eq!(fs::read(next.path().join(".covered-2/a/notes")).unwrap(), b"mine");
    assert!(!next.path().join("a/notes").exists());
}

#[test]
fn files_that_release_0_2_has_hidden_reach_only_their_owner() {
    let (system, aside, mut layout) = (image(), tempfile::tempdir().unwrap(), Layout::default());
    fs::write(system.path().join("a/key"), "secret").unwrap();
    layout.before.push("/a".to_owned());
    assert_eq!(names(carried(system.path(), &layout, aside.path()).path()), names(image().path()));
    System::new(&open(system.path()), false, &layout).pack(&open(aside.path())).unwrap();
    assert_eq!(names(aside.path()), [""; 0]);
    layout.uncovers = true;
    assert!(carried(system.path(), &layout, aside.path()).path().join(".covered/a/key").exists());
}

#[test]
fn the_previous_changes_of_a_whole_system_do_not_empty_the_image() {
    let (system, aside, layout) = (image(), tempfile::tempdir().unwrap(), Layout::default());
    fs::write(system.path().join(".knot/origin"), r#"{"is_whole": true}"#).unwrap();
    fs::write(system.path().join("a/notes"), "mine").unwrap();
    System::new(&open(system.path()), false, &layout).pack(&open(aside.path())).unwrap();
    let next = image();
    System::new(&open(aside.path()), true, &layout).unpack(&open(next.path())).unwrap();
    assert_eq!(entries(next.path()), entries(system.path()));
}

#[test]
fn a_packed_system_hands_over_its_files_and_stays_complete() {
    let (system, layout) = (image(), Layout::default());
    fs::write(system.path().join("c"), "changed").unwrap();
    fs::hard_link(system.path().join("c"), system.path().join("a/second")).unwrap();
    let (tree, abandoned, next) = (packed(system.path()), image(), image());
    let found = |root: &TempDir, path: &str| root.path().join(path).metadata().unwrap();
    for container in [&abandoned, &next] {
        let (from, to) = (open(tree.path()), open(container.path()));
        linked::link(&from, &to).unwrap();
        System::new(&from, true, &layout).unpack(&to).unwrap();
        assert_eq!(entries(container.path()), entries(system.path()));
        assert_eq!(found(container, "c").ino(), found(&tree, "c").ino());
        assert_eq!(found(container, "").modified().unwrap(), found(&tree, "").modified().unwrap());
    }
    drop((tree, abandoned));
    assert_eq!(found(&next, "c").nlink(), 2);
    assert_eq!(names(packed(next.path()).path()), names(packed(system.path()).path()));
}

#[test]
fn no_link_replaces_an_equal_file_of_the_image() {
    let (system, layout) = (image(), Layout::default());
    fs::write(system.path().join(".knot/origin"), r#"{"is_whole": true}"#).unwrap();
    let (tree, next) = (packed(system.path()), packed(system.path()));
    let (from, to) = (open(tree.path()), open(next.path()));
    linked::link(&from, &to).unwrap();
    System::new(&from, true, &layout).unpack(&to).unwrap();
    assert_eq!(tree.path().join("c").metadata().unwrap().nlink(), 1);
}

#[test]
fn a_root_that_is_not_mounted_is_no_empty_system() {
    assert!(open_container(tempfile::tempdir().unwrap().path()).is_err());
}

#[test]
fn a_scope_lists_only_the_unchanged_directories_that_it_names() {
    let system = image();
    for path in ["a/b/a", "b/a"] {
        fs::write(system.path().join(path), "changed").unwrap();
    }
    let (mut wanted, mut paths) = (crate::tree::read::Wanted::default(), Vec::new());
    wanted.scope.open = ["".into(), "b".into()].into();
    wanted.scope.closed = ["a".into()].into();
    let mut list = |item| {
        if let Item::Entry(entry) = item {
            paths.push(entry.path);
        }
        Ok(())
    };
    read(&open(system.path()), wanted, &mut list).unwrap();
    paths.retain(|path| !path.starts_with(b".knot"));
    assert_eq!(paths, ["", "a", "b", "b/a"]);
}
