//! Turns a system into the stream of its tree.

use std::{env, fs::File, io, sync::mpsc, thread};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        files::{Entry, Item, Kind, MAX_DATA, Problem, Written},
        system::{COVERED_VARIABLE, DELETED, MOUNTED_ROOT},
    },
    clock::Timestamp,
};
use rustix::fs::{FileType, OFlags, Stat};

use super::{
    baseline::Baseline,
    changes::{Changes, Visitor},
    mounts,
    names::in_tree,
    origin, visited_root,
};
use crate::tree::{
    self, directory,
    read::{Walk, Wanted, describe, join},
};

/// Maximum number of items between the reader and the writer of a copy.
const QUEUE_CAPACITY: usize = 64;

/// Passes the stream of a system to `emit`.
pub(crate) fn read(
    root: &File,
    wanted: Wanted,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let mut points: Vec<String> = Vec::new();
    if visited_root() == MOUNTED_ROOT {
        Baseline::begin(root);
        points = serde_json::from_str(&env::var(COVERED_VARIABLE).unwrap_or_default())
            .unwrap_or_default();
    }
    let baseline = &if origin(root).is_whole { Baseline::default() } else { Baseline::read(root) };
    let covered = &mounts::resolve_all(&[root], &points);
    differences(Changes { root, baseline, covered, is_packed: false }, wanted, emit)
}

/// Like [`read`], for these changes.
pub(super) fn differences(
    changes: Changes<'_>,
    wanted: Wanted,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let mut stream =
        Stream { files: Walk::new(wanted, Timestamp::now, emit), withheld: Vec::new() };
    changes.walk(&Bytes::new(), &mut stream)?;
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
        let path = in_tree(path)?;
        let is_listed = is_changed || self.files.scope.closed.contains(&path);
        self.withheld.push((directory.try_clone()?, path));
        if is_listed { self.flush() } else { Ok(()) }
    }

    fn wants_entries(&self, path: &Bytes) -> bool {
        in_tree(path).is_ok_and(|path| self.files.scope.enters(&path))
    }

    fn leave(&mut self, _: &File, _: &Bytes) -> io::Result<()> {
        self.withheld.pop();
        Ok(())
    }

    fn change(&mut self, parent: &File, name: &[u8], path: &Bytes, found: &Stat) -> io::Result<()> {
        let path = &in_tree(path)?;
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
            ..describe(parent, &join(&in_tree(path)?, DELETED.as_bytes()), Timestamp::now)?
        };
        if self.files.omits(&entry) {
            return (self.files.emit)(Item::Unchanged(entry));
        }
        let data = names.chunks(MAX_DATA).map(|chunk| Item::Data(Bytes::copy_from_slice(chunk)));
        [Item::Entry(entry)].into_iter().chain(data).try_for_each(&mut self.files.emit)
    }

    fn problem(&mut self, path: Bytes, error: io::Error) -> io::Result<()> {
        (self.files.emit)(Item::Problem(Problem {
            path: in_tree(&path).unwrap_or(path),
            cause: error.to_string(),
        }))
    }
}

/// Makes a tree equal to the stream that `read` emits. Fails if anything is missing from it.
pub(super) fn copy(
    to: &File,
    read: impl FnOnce(&mut dyn FnMut(Item) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    let (sender, items) = mpsc::sync_channel(QUEUE_CAPACITY);
    let to = to.try_clone()?;
    let writer = thread::spawn(move || tree::write::write(to, items.into_iter()));
    let mut unreadable = None;
    let sent = read(&mut |item| {
        if let Item::Problem(problem) = &item {
            unreadable.get_or_insert_with(|| format!("cannot read {problem}"));
        }
        sender.send(item).map_err(|_| io::ErrorKind::BrokenPipe.into())
    });
    drop(sender);
    let written = writer.join().map_err(|_| io::Error::other("the writer has crashed"))?;
    match (sent, written) {
        (Err(error), _) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        (_, Written::Failed(problem)) => Err(io::Error::other(format!("cannot write {problem}"))),
        (_, Written::Done { .. }) => unreadable.map_or(Ok(()), |why| Err(io::Error::other(why))),
    }
}
