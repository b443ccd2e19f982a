//! Compares the files of a space at two moments. `cp` copies them, and rsync judges. It ignores holes, so Linux is
//! asked for those.
//!
//! Each exception here has its row in "What a copy keeps" of `docs/src/guarantees.md`.

use std::{
    fs::{self, File, FileType, Permissions},
    ops::Range,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::Command,
};

use knot_test_support::engine::{have_privileges, have_programs};
use rustix::fs::{SeekFrom, seek};
use tempfile::TempDir;

use crate::files::pair::succeed;

/// The paths that belong to the kernel, the engine or knot. `*` stands for any end.
const FOREIGN: [&str; 11] = [
    "/dev",
    "/proc",
    "/sys",
    "/tmp",
    "/run",
    "/.knot*",
    "/.dockerenv",
    "/etc/hosts",
    "/etc/hostname",
    "/etc/resolv.conf",
    "/etc/mtab",
];
/// The lines of rsync for another time of the directories in which a start creates those.
const TOUCHED: [&str; 2] = [".d..t...... ./\t", ".d..t...... etc/\t"];
/// The root in the private directory of a copy.
const ROOT: &str = "root/";

/// Whether device files and sockets may be missing.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Devices {
    Kept,
    Optional,
}

/// The files of a space at one moment.
pub(super) struct Reference {
    copy: TempDir,
    entries: Vec<(PathBuf, FileType)>,
    holes: Vec<(PathBuf, Vec<Range<u64>>)>,
}

impl Reference {
    pub(super) fn of(root: &Path) -> Self {
        let entries = entries(root);
        let files = entries.iter().filter(|(_, kind)| kind.is_file());
        let holes = files.map(|(path, _)| (path.clone(), holes(&root.join(path)))).collect();
        Self { copy: copy(root), entries, holes }
    }

    /// Returns a line for each difference that is not allowed.
    pub(super) fn differences(self, root: &Path, devices: Devices) -> Vec<String> {
        if devices == Devices::Optional {
            self.forget_omitted(root);
        }
        let now = copy(root);
        // Each direction accepts further entries and hard links in its destination.
        let found =
            [compare("before", &self.copy, &now), compare("after", &now, &self.copy)].concat();
        if found.is_empty() { self.filled_holes(root) } else { found }
    }

    /// Removes the device files and sockets that `root` lacks.
    fn forget_omitted(&self, root: &Path) {
        for (path, kind) in &self.entries {
            let is_special = kind.is_socket() || kind.is_char_device() || kind.is_block_device();
            if is_special && root.join(path).symlink_metadata().is_err() {
                let path = self.copy.path().join(ROOT).join(path);
                let parent = File::open(path.parent().unwrap()).unwrap();
                let time = parent.metadata().unwrap().modified().unwrap();
                fs::remove_file(path).unwrap();
                parent.set_modified(time).unwrap();
            }
        }
    }

    fn filled_holes(&self, root: &Path) -> Vec<String> {
        let filled = self.holes.iter().filter_map(|(path, before)| {
            let after = holes(&root.join(path));
            let remains = |hole: &Range<u64>| {
                after.iter().any(|found| found.start <= hole.start && hole.end <= found.end)
            };
            (!before.iter().all(remains))
                .then(|| format!("{path:?} had the holes {before:?}, and has {after:?}"))
        });
        filled.collect()
    }
}

/// Copies a root for rsync, which would resolve `/proc/PID/root` by itself and take it for the root of this machine.
fn copy(root: &Path) -> TempDir {
    let private = Permissions::from_mode(0o700);
    let copy = tempfile::Builder::new().permissions(private).tempdir().unwrap();
    let (to, found) = (copy.path().join(ROOT), root.metadata().unwrap());
    fs::create_dir(&to).unwrap();
    let names = fs::read_dir(root).unwrap().map(|entry| PathBuf::from(entry.unwrap().file_name()));
    let paths = names.filter(|name| !is_foreign(name)).map(|name| root.join(name));
    succeed(Command::new("cp").args(["--archive", "--preserve=xattr"]).args(paths).arg(&to));
    chown(&to, Some(found.uid()), Some(found.gid())).unwrap();
    fs::set_permissions(to, found.permissions()).unwrap();
    copy
}

/// Returns the entries of `from` that `to` lacks or has in another form, as `--itemize-changes` shows them.
fn compare(label: &str, from: &TempDir, to: &TempDir) -> Vec<String> {
    let mut rsync = Command::new("rsync");
    // This window compares nanoseconds too.
    rsync.args(["-naHAXSc", "--numeric-ids", "--modify-window=-1"]);
    rsync.arg("--out-format=%i %n%L\t%B %U:%G, %l bytes, %M");
    rsync.args(FOREIGN.map(|path| format!("--exclude={path}")));
    let lines = succeed(rsync.args([from, to].map(|copy| copy.path().join(ROOT))));
    let lines = lines.lines().filter(|line| !TOUCHED.iter().any(|start| line.starts_with(start)));
    lines.map(|line| format!("{label:6} {line}")).collect()
}

fn is_foreign(relative: &Path) -> bool {
    let path = format!("/{}", relative.display());
    FOREIGN.into_iter().any(|pattern| {
        pattern.strip_suffix('*').map_or(path == pattern, |start| path.starts_with(start))
    })
}

/// Returns the relative paths of all entries that are not foreign.
fn entries(root: &Path) -> Vec<(PathBuf, FileType)> {
    let (mut found, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory)).unwrap().map(Result::unwrap) {
            let (path, kind) = (directory.join(entry.file_name()), entry.file_type().unwrap());
            if !is_foreign(&path) {
                directories.extend(kind.is_dir().then(|| path.clone()));
                found.push((path, kind));
            }
        }
    }
    found
}

fn holes(file: &Path) -> Vec<Range<u64>> {
    let file = File::open(file).unwrap();
    let (size, mut end, mut found) = (file.metadata().unwrap().len(), 0, Vec::new());
    while let Some(start) = seek(&file, SeekFrom::Hole(end)).ok().filter(|start| *start < size) {
        end = seek(&file, SeekFrom::Data(start)).unwrap_or(size);
        found.push(start..end);
    }
    found
}

#[test]
fn the_book_names_each_path_that_the_judge_skips() {
    let book = include_str!("../../../../../docs/src/guarantees.md");
    for path in FOREIGN {
        assert!(book.contains(&format!("`{path}`")), "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn the_judge_notices_each_kind_of_damage() {
    const TREE: &str = "mkdir directory; echo a | tee file twin linked program rights .wh.x
        ln linked second; ln -s file link; mkfifo pipe; mknod device c 1 3; truncate -s 1M sparse
        setfattr -n user.a -v 1 rights; setfacl -m u:7:r rights pipe; setfacl -dm u:7:r directory
        setcap cap_net_raw=p program";
    const SAME_TIMES: &str = "find . -exec touch -hd @-100.5 {} +";
    if !have_privileges() || !have_programs(&["rsync", "setfacl", "setfattr", "setcap"]) {
        return;
    }
    let judge = |damage: &str, devices| {
        let root = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let script = format!("{script}\n{SAME_TIMES}");
            succeed(Command::new("sh").args(["-ec", &script]).current_dir(&root))
        };
        run(TREE);
        let reference = Reference::of(root.path());
        run(damage);
        reference.differences(root.path(), devices)
    };
    assert_eq!(judge("rm device; mkdir tmp .knot", Devices::Optional), [""; 0]);
    assert!(!judge("rm device", Devices::Kept).is_empty());
    for damage in [
        "echo b > file",
        "rm .wh.x",
        "rm pipe",
        "touch directory/.knot-deleted",
        "rm file; mkdir file",
        "rm device; touch device",
        "rm device; mknod device c 1 5",
        "ln -sf twin link",
        "chmod u+s file",
        "chmod +t .",
        "chown 7 file",
        "chgrp -h 7 link",
        "touch -d @-100.500000001 file; exit",
        "touch -d @-100.500000001 directory; exit",
        "touch -hd @-100.500000001 link; exit",
        "rm second; cp -a linked second",
        "ln -f file twin",
        "dd if=/dev/zero of=sparse bs=1 count=1 seek=500000 conv=notrunc",
        "setfattr -n user.a -v 2 rights",
        "setfattr -n user.b directory",
        "setfacl -x u:7 rights",
        "setfacl -x u:7 pipe",
        "setfacl -k directory",
        "setcap -r program",
    ] {
        assert!(!judge(damage, Devices::Optional).is_empty(), "{damage}");
    }
}
