//! Hands the files of a packed system to its container as hard links, so that their content is written only once.
//!
//! No link can cross a mount, and the upper directory of an overlay may change only while that is not mounted. So
//! one job links the files into a directory there, and the next one renames them through the overlay. The packed
//! system stays complete, and a file without a link is copied.

use std::{collections::BTreeSet, fs::File, io};

use bytes::Bytes;
use knot_protocol::agent::files::MAX_ENTRIES;
use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, Stat, linkat, mkdirat, renameat, statat},
    io::Errno,
};

use super::{
    baseline::{Baseline, fingerprint},
    changes::{Changes, Visitor},
    remove,
};
use crate::tree::{directory, metadata};

/// The directory of the links, below the root. The name of each link is the number of its inode.
const DIRECTORY: &[u8] = b".knot-linked";
/// Maximum number of names of a linked file. It gets twice as many for a while, and file systems have a limit.
const MAX_NAMES: i128 = 1_000;

/// Links the files of a packed system into the upper directory of a new container.
pub(super) fn link(packed: &File, upper: &File) -> io::Result<()> {
    mkdirat(upper, DIRECTORY, Mode::RWXU)?;
    let to = directory::open(upper, DIRECTORY, OFlags::DIRECTORY)?;
    let (baseline, covered) = (&Baseline::default(), &BTreeSet::new());
    let changes = Changes { root: packed, baseline, covered, is_packed: true };
    changes.walk(&Bytes::new(), &mut Linker { to, left: MAX_ENTRIES })
}

struct Linker {
    to: File,
    /// The number of further links with which the directory can still be listed.
    left: usize,
}

impl Visitor for Linker {
    fn enter(&mut self, _: &File, _: &Bytes, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn change(&mut self, parent: &File, name: &[u8], _: &Bytes, found: &Stat) -> io::Result<()> {
        let is_plain = FileType::from_raw_mode(found.st_mode).is_file()
            && i128::from(found.st_nlink) <= MAX_NAMES;
        if self.left == 0 || !is_plain {
            return Ok(());
        }
        // An overlay takes some attributes in its upper directory for instructions.
        if !metadata::attributes(&directory::open(parent, name, OFlags::RDONLY)?)?.is_empty() {
            return Ok(());
        }
        self.left -= 1;
        match linkat(parent, name, &self.to, found.st_ino.to_string(), AtFlags::empty()) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            // Without its number, the walk cannot take the error for a mount that it must skip.
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    }

    fn problem(&mut self, _: Bytes, error: io::Error) -> io::Result<()> {
        Err(error)
    }
}

/// The links that a new container has got.
pub(super) struct Linked(File);

impl Linked {
    pub(super) fn open(root: &File) -> Option<Self> {
        directory::open(root, DIRECTORY, OFlags::DIRECTORY).ok().map(Self)
    }

    /// Returns whether a file of the packed system has a link, which looks the same through the overlay.
    pub(super) fn has(&self, found: &Stat) -> bool {
        let key = |one: &Stat| (fingerprint(one), one.st_uid, one.st_gid, one.st_nlink);
        found.st_nlink > 1
            && statat(&self.0, found.st_ino.to_string(), AtFlags::SYMLINK_NOFOLLOW)
                .is_ok_and(|link| key(&link) == key(found))
    }

    /// Moves the link of a file to its place.
    pub(super) fn place(&self, found: &Stat, to: &File, name: &[u8]) -> Result<(), Errno> {
        renameat(&self.0, found.st_ino.to_string(), to, name)
    }
}

/// Removes the links that have found no place, such as those of files below a mount.
pub(super) fn discard(root: &File) -> io::Result<()> {
    let modified = root.metadata()?.modified()?;
    remove(root, DIRECTORY)?;
    root.set_modified(modified)
}
