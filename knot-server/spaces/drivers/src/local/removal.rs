//! Removes directories that programs in a space have filled.
//!
//! Such programs can nest directories deeper than a stack, a path or the limit on open files
//! reaches. So this descends a few levels only, and first moves up what is nested deeper.

use std::{
    ffi::CStr,
    io,
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

use rustix::{
    fs::{AtFlags, CWD, Dir, Mode, OFlags, chmodat, fchmod, openat, renameat, unlinkat},
    io::Errno,
    path::Arg,
};
use uuid::Uuid;

use super::with_path;

const DIRECTORY_FLAGS: OFlags =
    OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC).union(OFlags::RDONLY);
/// Number of levels to descend. Each needs two open files.
const MAX_DEPTH: usize = 32;

/// Removes a directory with everything in it, without following links. Does nothing if it does not
/// exist.
pub(super) fn remove_all(path: &Path) -> io::Result<()> {
    match try_remove_all(path) {
        Err(Errno::NOENT) => Ok(()),
        removed => removed.map_err(|error| with_path(path)(error.into())),
    }
}

fn try_remove_all(path: &Path) -> rustix::io::Result<()> {
    let top = match open(CWD, path) {
        // It is a link or a file.
        Err(Errno::NOTDIR | Errno::LOOP) => return unlinkat(CWD, path, AtFlags::empty()),
        opened => opened?,
    };
    // Each round removes what the one before has moved up.
    while empty(&top, MAX_DEPTH, &top)? {}
    unlinkat(CWD, path, AtFlags::REMOVEDIR)
}

/// Removes everything in a directory, except what is more than `depth` levels below: that moves to
/// `top`. Returns whether there was any.
fn empty(directory: &OwnedFd, depth: usize, top: &OwnedFd) -> rustix::io::Result<bool> {
    let mut has_moved = false;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        if matches!(entry.file_name().to_bytes(), b"." | b"..") {
            continue;
        }
        match remove(directory, entry.file_name(), depth, top) {
            // Somebody else has removed it.
            Err(Errno::NOENT) => {}
            moved => has_moved |= moved?,
        }
    }
    Ok(has_moved)
}

/// Does the same as [`empty`] for one entry of a directory.
fn remove(
    directory: &OwnedFd,
    name: &CStr,
    depth: usize,
    top: &OwnedFd,
) -> rustix::io::Result<bool> {
    match unlinkat(directory, name, AtFlags::empty()) {
        Err(Errno::ISDIR) => {}
        removed => return removed.map(|()| false),
    }
    let inner = open(directory, name)?;
    let Some(depth) = depth.checked_sub(1) else {
        renameat(directory, name, top, Uuid::new_v4().to_string())?;
        return Ok(true);
    };
    let has_moved = empty(&inner, depth, top)?;
    unlinkat(directory, name, AtFlags::REMOVEDIR)?;
    Ok(has_moved)
}

/// Opens a directory, and allows this user to remove what is in it.
fn open(parent: impl AsFd, name: impl Arg + Copy) -> rustix::io::Result<OwnedFd> {
    let try_open = || openat(&parent, name, DIRECTORY_FLAGS, Mode::empty());
    let opened = match try_open() {
        Err(Errno::ACCESS) => {
            chmodat(&parent, name, Mode::RWXU, AtFlags::empty())?;
            try_open()?
        }
        opened => opened?,
    };
    // Some tools write-protect the directories of their caches. If this fails, the directory belongs
    // to another user, but it may be empty.
    let _ = fchmod(&opened, Mode::RWXU);
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use rustix::fs::mkdirat;

    use super::*;

    #[test]
    fn a_write_protected_tree_is_removed_without_the_targets_of_its_links() {
        let directory = tempfile::tempdir().unwrap();
        let (tree, outside) = (directory.path().join("tree"), directory.path().join("outside"));
        fs::create_dir_all(tree.join("a/b")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("kept"), "").unwrap();
        std::os::unix::fs::symlink(&outside, tree.join("a/link")).unwrap();
        for (path, mode) in [("a/b", 0o000), ("a", 0o500)] {
            fs::set_permissions(tree.join(path), fs::Permissions::from_mode(mode)).unwrap();
        }
        remove_all(&tree).unwrap();
        remove_all(&tree).unwrap();
        assert!(!tree.exists() && outside.join("kept").exists());
    }

    #[test]
    fn a_tree_is_removed_however_deep_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        fs::create_dir(&tree).unwrap();
        let mut deepest = open(CWD, &*tree).unwrap();
        // More levels than a path can name.
        for _ in 0..5_000 {
            mkdirat(&deepest, "a", Mode::RWXU).unwrap();
            mkdirat(&deepest, "b", Mode::RWXU).unwrap();
            deepest = open(&deepest, "a").unwrap();
        }
        remove_all(&tree).unwrap();
        assert!(!tree.exists());
    }
}
