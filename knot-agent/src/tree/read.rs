//! Turns a tree into a stream, while programs may change it.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
};

use bytes::Bytes;
use knot_protocol::{
    agent::files::{Entry, FileTime, Item, Kind, MAX_DATA, MAX_DEPTH, MAX_PATH, Problem, Stamp},
    clock::Timestamp,
};
use rustix::{
    fs::{Mode, OFlags, SeekFrom, openat, readlinkat, seek},
    io::Errno,
};

use super::{directory, metadata};

/// The number of seconds for which a change counts as recent. Some file systems round times.
const RECENT_SECONDS: i64 = 2;
/// Files up to this size are read into memory, so that they can be read again if they change.
const MAX_BUFFERED: u64 = 1 << 20;
/// How often such a file is read.
const MAX_READINGS: usize = 3;
/// The cause of the problem for a device file.
pub(crate) const DEVICE: &str = "device files are not copied";

/// Passes the stream of a tree to `emit`. Fails if `emit` does, or if the root cannot be read.
pub(crate) fn read(
    root: &File,
    known: Vec<Stamp>,
    now: fn() -> Timestamp,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let mut walk = Walk::new(known, now, emit);
    walk.directory(root, &Bytes::new(), 0)?;
    (walk.emit)(Item::End)
}

/// Emits the items of entries.
pub(crate) struct Walk<'a> {
    known: Vec<Stamp>,
    now: fn() -> Timestamp,
    /// Once this has failed, it fails for all further items. That ends the walk.
    pub(crate) emit: &'a mut dyn FnMut(Item) -> io::Result<()>,
}

/// Returns the path of an entry in a directory.
pub(crate) fn join(directory: &[u8], name: &[u8]) -> Bytes {
    let separator: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, separator, name].concat().into()
}

/// Returns the entry of an open file or directory.
pub(crate) fn describe(file: &File, path: &Bytes, now: fn() -> Timestamp) -> io::Result<Entry> {
    let found = file.metadata()?;
    let kind = if found.is_dir() { Kind::Directory } else { Kind::File { size: found.len() } };
    Ok(Entry { attributes: metadata::attributes(file)?, ..entry(path, kind, &found, now) })
}

impl<'a> Walk<'a> {
    pub(crate) fn new(
        mut known: Vec<Stamp>,
        now: fn() -> Timestamp,
        emit: &'a mut dyn FnMut(Item) -> io::Result<()>,
    ) -> Self {
        known.sort_unstable();
        Self { known, now, emit }
    }

    /// Returns whether the receiver has the content of a file.
    pub(crate) fn is_known(&self, entry: &Entry) -> bool {
        entry.stamp().is_some_and(|stamp| self.known.binary_search(&stamp).is_ok())
    }

    fn directory(&mut self, directory: &File, path: &Bytes, depth: usize) -> io::Result<()> {
        (self.emit)(Item::Entry(describe(directory, path, self.now)?))?;
        for name in directory::names(directory)? {
            let path = join(path, &name);
            match self.visit(directory, &name, &path, depth + 1) {
                Ok(()) => {}
                // The entry was removed just now, or is another volume or a directory of the host.
                Err(error)
                    if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::XDEV)) => {
                }
                Err(error) => {
                    (self.emit)(Item::Problem(Problem { path, cause: error.to_string() }))?
                }
            }
        }
        Ok(())
    }

    pub(crate) fn visit(
        &mut self,
        parent: &File,
        name: &[u8],
        path: &Bytes,
        depth: usize,
    ) -> io::Result<()> {
        if depth > MAX_DEPTH || path.len() > MAX_PATH {
            return Err(io::Error::other("the path is too long"));
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = File::from(openat(parent, name, flags, Mode::empty())?).metadata()?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => {
                return self.directory(
                    &directory::open(parent, name, OFlags::DIRECTORY)?,
                    path,
                    depth,
                );
            }
            kind if kind.is_file() => {
                return self.file(&directory::open(parent, name, OFlags::RDONLY)?, path);
            }
            kind if kind.is_symlink() => {
                Kind::Symlink { target: readlinkat(parent, name, Vec::new())?.into_bytes().into() }
            }
            kind if kind.is_fifo() => Kind::Fifo,
            kind if kind.is_socket() => return Ok(()),
            _ => return Err(io::Error::other(DEVICE)),
        };
        (self.emit)(Item::Entry(entry(path, kind, &found, self.now)))
    }

    pub(crate) fn file(&mut self, file: &File, path: &Bytes) -> io::Result<()> {
        for reading in 1..=MAX_READINGS {
            let before = file.metadata()?;
            let entry = entry(path, Kind::File { size: before.len() }, &before, self.now);
            let entry = Entry { attributes: metadata::attributes(file)?, ..entry };
            if self.is_known(&entry) {
                return (self.emit)(Item::Unchanged(entry));
            }
            if before.len() > MAX_BUFFERED || reading == MAX_READINGS {
                (self.emit)(Item::Entry(entry))?;
                return content(file, &before, self.emit);
            }
            let mut items = vec![Item::Entry(entry)];
            let mut buffer = |item| {
                items.push(item);
                Ok(())
            };
            if content(file, &before, &mut buffer).is_ok() {
                return items.into_iter().try_for_each(&mut self.emit);
            }
        }
        Ok(())
    }
}

pub(crate) fn entry(path: &Bytes, kind: Kind, found: &Metadata, now: fn() -> Timestamp) -> Entry {
    let time = |seconds, nanoseconds: i64| FileTime(seconds, nanoseconds.try_into().unwrap_or(0));
    let is_settled = found.ctime() < now().0 / 1_000 - RECENT_SECONDS;
    Entry {
        path: path.clone(),
        kind,
        mode: found.mode() & 0o7777,
        user: found.uid(),
        group: found.gid(),
        modified: time(found.mtime(), found.mtime_nsec()),
        changed: is_settled.then(|| time(found.ctime(), found.ctime_nsec())),
        inode: found.ino(),
        links: found.nlink(),
        attributes: Vec::new(),
    }
}

/// Emits as many bytes as the file had `before`, even if it then fails because the file has changed
/// or cannot be read.
pub(crate) fn content(
    file: &File,
    before: &Metadata,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let (mut offset, mut result) = (0, Ok(()));
    while offset < before.len() {
        let rest = before.len() - offset;
        let (item, length) = piece(file, offset, rest).unwrap_or_else(|error| {
            result = Err(error);
            (Item::Hole(rest), rest)
        });
        emit(item)?;
        offset += length;
    }
    let version = |found: &Metadata| (found.len(), found.ctime(), found.ctime_nsec());
    if !before.is_file() || version(&file.metadata()?) != version(before) {
        return Err(io::Error::other("the file changed while it was read"));
    }
    result
}

/// Returns the data or the hole at an offset, and its length, which is at most `rest`.
fn piece(file: &File, offset: u64, rest: u64) -> io::Result<(Item, u64)> {
    let hole = match seek(file, SeekFrom::Data(offset)) {
        Ok(data) => data.saturating_sub(offset).min(rest),
        Err(Errno::NXIO) => rest,
        Err(_) => 0,
    };
    if hole > 0 {
        return Ok((Item::Hole(hole), hole));
    }
    let length = rest.min(MAX_DATA as u64);
    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, offset)?;
    Ok((Item::Data(data.into()), length))
}
