//! Compares a system with its baseline, while programs may change it.

use std::{collections::BTreeSet, fs::File, io, path::Path};

use bytes::Bytes;
use knot_protocol::agent::{
    files::{MAX_DEPTH, MAX_PATH},
    system::DELETED,
};
use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat, openat2, statat},
    io::Errno,
};

use super::{
    baseline::{Baseline, fingerprint},
    descend, is_foreign, names, read_file, split,
};
use crate::tree::{directory, read::join};

/// Maximum size of a file [`DELETED`], in bytes.
const MAX_DELETED: u64 = 64 << 20;

/// Receives the changes in the order of a stream. Each `path` is that in the system, and each `name` that on the disk.
pub(super) trait Visitor {
    /// Begins a directory, whether it has changed or not.
    fn enter(&mut self, directory: &File, path: &Bytes, is_changed: bool) -> io::Result<()>;
    /// Returns whether to walk through a directory that has begun.
    fn wants_entries(&self, _path: &Bytes) -> bool {
        true
    }
    /// Ends the directory that began last.
    fn leave(&mut self, _directory: &File, _path: &Bytes) -> io::Result<()> {
        Ok(())
    }
    /// Receives a changed entry that is not a directory.
    fn change(&mut self, parent: &File, name: &[u8], path: &Bytes, found: &Stat) -> io::Result<()>;
    /// Receives the names that a directory has lost, as in a file [`DELETED`].
    fn deletions(&mut self, _directory: &File, _path: &Bytes, _names: &[u8]) -> io::Result<()> {
        Ok(())
    }
    /// Receives the failure to read or to pass on an entry. An error ends the walk.
    fn problem(&mut self, path: Bytes, error: io::Error) -> io::Result<()>;
}

/// The changes of a system.
#[derive(Clone, Copy)]
pub(super) struct Changes<'a> {
    pub(super) root: &'a File,
    pub(super) baseline: &'a Baseline,
    /// Paths to leave out with all that is below them.
    pub(super) covered: &'a BTreeSet<Bytes>,
    /// Whether the root is that of a tree, and not of a container.
    pub(super) is_packed: bool,
}

impl Changes<'_> {
    /// Passes the changes at and below a path to a visitor, even if that path is covered. The root's path is empty.
    pub(super) fn walk(self, path: &Bytes, visitor: &mut dyn Visitor) -> io::Result<()> {
        let (mut walk, (parent, name)) = (Walk { changes: self, visitor }, split(path));
        if path.is_empty() {
            return walk.directory(self.root, path, true, 0);
        }
        let before = self.baseline.listing(parent).get(name).copied();
        walk.entry(&descend(self.root, parent)?, name, path, before, 0)
    }

    /// Returns whether a path is not part of the system.
    pub(super) fn skips(self, path: &[u8]) -> bool {
        is_foreign(path) || self.covered.contains(path)
    }

    /// Adds up the changes at and below a path, which may be missing.
    pub(super) fn sum(self, path: &Bytes) -> Sum {
        let mut sum = Sum { left: usize::MAX, ..Sum::default() };
        self.walk(path, &mut sum).ok();
        sum
    }
}

struct Walk<'a, 'b> {
    changes: Changes<'a>,
    visitor: &'b mut dyn Visitor,
}

impl Walk<'_, '_> {
    fn directory(
        &mut self,
        at: &File,
        path: &Bytes,
        is_changed: bool,
        depth: usize,
    ) -> io::Result<()> {
        self.visitor.enter(at, path, is_changed)?;
        let walked = match self.visitor.wants_entries(path) {
            true => self.entries(at, path, is_changed, depth + 1),
            false => Ok(()),
        };
        walked.and(self.visitor.leave(at, path))
    }

    fn entries(
        &mut self,
        directory: &File,
        own: &Bytes,
        is_changed: bool,
        depth: usize,
    ) -> io::Result<()> {
        let Changes { baseline, is_packed, .. } = self.changes;
        let (before, mut in_tree) = (baseline.listing(own), directory::names(directory)?);
        let lost = if is_packed {
            read_file(directory, DELETED.as_bytes(), MAX_DELETED)
        } else {
            let lost = before.iter().filter(|(name, print)| {
                !in_tree.contains(**name) || (is_changed && is_replaced(directory, name, **print))
            });
            let lost = lost.flat_map(|(name, _)| name.iter().copied().chain([0])).collect();
            in_tree = in_tree.into_iter().map(names::escape).collect();
            lost
        };
        in_tree.extend((!lost.is_empty()).then(|| DELETED.into()));
        for escaped in in_tree {
            let name = names::unescape(&escaped);
            let (path, on_disk) = (join(own, name), if is_packed { &escaped } else { name });
            let visited = match escaped == DELETED.as_bytes() {
                true => self.visitor.deletions(directory, own, &lost),
                false if self.changes.skips(&path) => continue,
                false => self.entry(directory, on_disk, &path, before.get(name).copied(), depth),
            };
            // Skips mounts, and entries that were removed just now.
            if let Err(error) = visited
                && !matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::XDEV))
            {
                self.visitor.problem(path, error)?;
            }
        }
        Ok(())
    }

    fn entry(
        &mut self,
        parent: &File,
        name: &[u8],
        path: &Bytes,
        before: Option<u64>,
        depth: usize,
    ) -> io::Result<()> {
        if depth > MAX_DEPTH || path.len() > MAX_PATH {
            return Err(io::Error::other("the path is too long"));
        }
        let found = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let is_changed = before != Some(fingerprint(&found));
        if !FileType::from_raw_mode(found.st_mode).is_dir() {
            return if is_changed {
                self.visitor.change(parent, name, path, &found)
            } else {
                Ok(())
            };
        }
        self.directory(&directory::open(parent, name, OFlags::DIRECTORY)?, path, is_changed, depth)
    }
}

/// Returns whether a socket or a device stands in place of an entry of the image. A tree has neither.
fn is_replaced(directory: &File, name: &[u8], before: u64) -> bool {
    use FileType::{BlockDevice, CharacterDevice, Socket};
    let is_mount = || {
        openat2(
            directory,
            name,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            ResolveFlags::NO_XDEV,
        )
        .is_err()
    };
    statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|found| {
        matches!(FileType::from_raw_mode(found.st_mode), Socket | BlockDevice | CharacterDevice)
            && fingerprint(&found) != before
            && !is_mount()
    })
}

/// Measures the changed files of a system, as far as this user can see them. Gives up after `most` directories
/// and changes. Returns the bytes, and whether it has seen all files.
pub(crate) fn size(root: &Path, most: Option<usize>) -> (u64, bool) {
    let mut sum = Sum { left: most.unwrap_or(usize::MAX), ..Sum::default() };
    let walked = directory::open_root(root).and_then(|root| {
        let (baseline, covered) = (&Baseline::read(&root), &BTreeSet::new());
        Changes { root: &root, baseline, covered, is_packed: false }.walk(&Bytes::new(), &mut sum)
    });
    (sum.bytes, walked.is_ok())
}

#[derive(Default)]
pub(super) struct Sum {
    /// The disk that the changed files take.
    pub(super) bytes: u64,
    /// The number of changed directories.
    pub(super) directories: u64,
    /// The number of other changed entries.
    pub(super) files: u64,
    left: usize,
}

impl Sum {
    fn count(&mut self) -> io::Result<()> {
        self.left = self.left.checked_sub(1).ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(())
    }
}

impl Visitor for Sum {
    fn enter(&mut self, _: &File, _: &Bytes, is_changed: bool) -> io::Result<()> {
        self.directories += u64::from(is_changed);
        self.count()
    }

    fn change(&mut self, _: &File, _: &[u8], _: &Bytes, found: &Stat) -> io::Result<()> {
        self.files += 1;
        // Each name of a file counts for its share.
        let share = i128::from(found.st_blocks) * 512 / i128::from(found.st_nlink).max(1);
        self.bytes = self.bytes.saturating_add(share.try_into().unwrap_or(0));
        self.count()
    }

    fn problem(&mut self, _: Bytes, _: io::Error) -> io::Result<()> {
        self.count()
    }
}
