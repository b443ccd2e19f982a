//! Turns a system into the stream of its tree.

use std::{fs::File, io};

use bytes::Bytes;
use knot_protocol::{
    agent::files::{Entry, Item, Kind, MAX_DATA, Problem, Stamp},
    clock::Timestamp,
};
use rustix::fs::{FileType, OFlags, Stat};

use super::{
    baseline::Baseline,
    changes::{Visitor, walk},
    is_whole,
};
use crate::tree::{
    directory,
    read::{Walk, describe},
};

/// Passes the stream of a system to `emit`, without the content of the files that have a `known` stamp.
pub(crate) fn read(
    root: &File,
    known: Vec<Stamp>,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let baseline = if is_whole(root) { Baseline::default() } else { Baseline::read(root) };
    differences(root, &baseline, known, emit)
}

/// Like [`read`], with only the entries that differ from a baseline.
pub(super) fn differences(
    root: &File,
    baseline: &Baseline,
    known: Vec<Stamp>,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    // Packages leave device files in a system. They hold no data, so a stream without them is complete.
    let emit = &mut |item| match item {
        Item::Problem(problem) if problem.cause == crate::tree::read::DEVICE => Ok(()),
        item => emit(item),
    };
    let mut stream = Stream { files: Walk::new(known, Timestamp::now, emit), withheld: Vec::new() };
    walk(root, baseline, &mut stream)?;
    (stream.files.emit)(Item::End)
}

struct Stream<'a> {
    files: Walk<'a>,
    /// The innermost directories, which have had no change so far.
    withheld: Vec<(File, Bytes)>,
}

impl Stream<'_> {
    /// Emits the directories above a change.
    fn flush(&mut self) -> io::Result<()> {
        for (directory, path) in self.withheld.drain(..) {
            (self.files.emit)(Item::Entry(describe(&directory, &path, Timestamp::now)?))?;
        }
        Ok(())
    }
}

impl Visitor for Stream<'_> {
    fn enter(&mut self, directory: &File, path: &Bytes, is_changed: bool) -> io::Result<()> {
        self.withheld.push((directory.try_clone()?, path.clone()));
        if is_changed { self.flush() } else { Ok(()) }
    }

    fn leave(&mut self) {
        self.withheld.pop();
    }

    fn change(&mut self, parent: &File, name: &[u8], path: &Bytes, found: &Stat) -> io::Result<()> {
        if !FileType::from_raw_mode(found.st_mode).is_file() {
            self.flush()?;
            return self.files.visit(parent, name, path, 0);
        }
        // First, because it may be a mount.
        let file = directory::open(parent, name, OFlags::RDONLY)?;
        self.flush()?;
        self.files.file(&file, path)
    }

    fn deletions(&mut self, parent: &File, path: &Bytes, names: &[u8]) -> io::Result<()> {
        self.flush()?;
        // It has the times of its directory, which each deletion changes.
        let entry = Entry {
            kind: Kind::File { size: names.len() as u64 },
            mode: 0o644,
            links: 1,
            attributes: Vec::new(),
            ..describe(parent, path, Timestamp::now)?
        };
        if self.files.is_known(&entry) {
            return (self.files.emit)(Item::Unchanged(entry));
        }
        let data = names.chunks(MAX_DATA).map(|chunk| Item::Data(Bytes::copy_from_slice(chunk)));
        [Item::Entry(entry)].into_iter().chain(data).try_for_each(&mut self.files.emit)
    }

    fn problem(&mut self, path: Bytes, error: io::Error) -> io::Result<()> {
        (self.files.emit)(Item::Problem(Problem { path, cause: error.to_string() }))
    }
}
