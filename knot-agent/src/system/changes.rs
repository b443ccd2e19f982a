//! Compares a system with its baseline, while programs may change it.

use std::{fs::File, io, path::Path};

use bytes::Bytes;
use knot_protocol::agent::{
    files::{MAX_DEPTH, MAX_PATH},
    system::DELETED,
};
use rustix::{
    fs::{AtFlags, FileType, OFlags, Stat, statat},
    io::Errno,
};

use super::{
    baseline::{Baseline, fingerprint},
    is_foreign,
};
use crate::tree::{directory, read::join};

/// Receives the changes in the order of a stream.
pub(super) trait Visitor {
    /// Begins a directory, whether it has changed or not.
    fn enter(&mut self, directory: &File, path: &Bytes, is_changed: bool) -> io::Result<()>;
    /// Ends the directory that began last.
    fn leave(&mut self) {}
    /// Receives a changed entry that is not a directory.
    fn change(&mut self, parent: &File, name: &[u8], path: &Bytes, found: &Stat) -> io::Result<()>;
    /// Receives the content of a directory's file [`DELETED`].
    fn deletions(&mut self, _parent: &File, _path: &Bytes, _names: &[u8]) -> io::Result<()> {
        Ok(())
    }
    /// Receives the failure to read or to pass on an entry. An error ends the walk.
    fn problem(&mut self, path: Bytes, error: io::Error) -> io::Result<()>;
}

/// Passes all changes below a root to a visitor.
pub(super) fn walk(root: &File, baseline: &Baseline, visitor: &mut dyn Visitor) -> io::Result<()> {
    visitor.enter(root, &Bytes::new(), true)?;
    Walk { baseline, visitor }.entries(root, b"", 1)
}

struct Walk<'a> {
    baseline: &'a Baseline,
    visitor: &'a mut dyn Visitor,
}

impl Walk<'_> {
    fn entries(&mut self, directory: &File, path: &[u8], depth: usize) -> io::Result<()> {
        let (before, mut names) = (self.baseline.listing(path), directory::names(directory)?);
        let lost = before.keys().filter(|name| !names.contains(**name));
        let lost: Vec<u8> = lost.flat_map(|name| name.iter().copied().chain([0])).collect();
        // A real file of this name is left over from previous changes.
        names.insert(DELETED.into());
        for name in names {
            let path = join(path, &name);
            let visited = match name == DELETED.as_bytes() {
                true if lost.is_empty() => continue,
                true => self.visitor.deletions(directory, &path, &lost),
                false if is_foreign(&path) => continue,
                false => self.entry(directory, &name, &path, before.get(&*name).copied(), depth),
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
        let directory = directory::open(parent, name, OFlags::DIRECTORY)?;
        self.visitor.enter(&directory, path, is_changed)?;
        let walked = self.entries(&directory, path, depth + 1);
        self.visitor.leave();
        walked
    }
}

/// Measures the changed files of a system, as far as this user can see them. Gives up after `most` directories
/// and changes. Returns the bytes, and whether it has seen all files.
pub(crate) fn size(root: &Path, most: Option<usize>) -> (u64, bool) {
    let mut sum = Sum { bytes: 0, left: most.unwrap_or(usize::MAX) };
    let walked =
        directory::open_root(root).and_then(|root| walk(&root, &Baseline::read(&root), &mut sum));
    (sum.bytes, walked.is_ok())
}

struct Sum {
    bytes: u64,
    left: usize,
}

impl Sum {
    fn count(&mut self) -> io::Result<()> {
        self.left = self.left.checked_sub(1).ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(())
    }
}

impl Visitor for Sum {
    fn enter(&mut self, _: &File, _: &Bytes, _: bool) -> io::Result<()> {
        self.count()
    }

    fn change(&mut self, _: &File, _: &[u8], _: &Bytes, found: &Stat) -> io::Result<()> {
        // Each name of a file counts for its share.
        let share = i128::from(found.st_blocks) * 512 / i128::from(found.st_nlink).max(1);
        self.bytes = self.bytes.saturating_add(share.try_into().unwrap_or(0));
        self.count()
    }

    fn problem(&mut self, _: Bytes, _: io::Error) -> io::Result<()> {
        self.count()
    }
}
