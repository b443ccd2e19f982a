//! Turns a tree into a stream, while programs may change it.

use std::{
    fs::{File, Metadata},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
};

use bytes::Bytes;
use knot_protocol::{
    agent::files::{
        Entry, FileTime, Item, Kind, MAX_DATA, MAX_DEPTH, MAX_PATH, Problem, Purpose, Scope, Stamp,
    },
    clock::Timestamp,
};
use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, SeekFrom, openat, readlinkat, seek, statat},
    io::Errno,
};

use super::{
    directory,
    mapped::{FileSystem, is_settled},
    metadata,
};

/// Files up to this size are read into memory, so that they can be read again if they change.
const MAX_BUFFERED: u64 = 1 << 20;
/// How often such a file is read.
const MAX_READINGS: usize = 3;

/// The receiver's wishes. By default, it gets everything.
#[derive(Default)]
pub(crate) struct Wanted {
    /// The stamps of the files whose content it has.
    pub(crate) known: Vec<Stamp>,
    pub(crate) scope: Scope,
}

/// Passes the stream of a tree to `emit`. Fails if `emit` does, or if the root cannot be read.
pub(crate) fn read(
    root: &File,
    wanted: Wanted,
    now: fn() -> Timestamp,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let mut walk = Walk::new(wanted, now, emit);
    walk.directory(root, &Bytes::new(), 0)?;
    (walk.emit)(Item::End)
}

/// Emits the items of entries.
pub(crate) struct Walk<'a> {
    known: Vec<Stamp>,
    pub(crate) scope: Scope,
    now: fn() -> Timestamp,
    file_system: FileSystem,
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
        Wanted { mut known, scope }: Wanted,
        now: fn() -> Timestamp,
        emit: &'a mut dyn FnMut(Item) -> io::Result<()>,
    ) -> Self {
        known.sort_unstable();
        Self { known, scope, now, file_system: FileSystem::default(), emit }
    }

    /// Returns whether the receiver can do without the content of a file.
    pub(crate) fn omits(&self, entry: &Entry) -> bool {
        self.scope.purpose == Purpose::Compare
            || entry.stamp().is_some_and(|stamp| self.known.binary_search(&stamp).is_ok())
    }

    fn directory(&mut self, directory: &File, path: &Bytes, depth: usize) -> io::Result<()> {
        (self.emit)(Item::Entry(describe(directory, path, self.now)?))?;
        if !self.scope.enters(path) {
            return Ok(());
        }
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
        match FileType::from_raw_mode(statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode) {
            FileType::Directory => {
                self.directory(&directory::open(parent, name, OFlags::DIRECTORY)?, path, depth)
            }
            FileType::RegularFile => {
                self.file(&directory::open(parent, name, OFlags::RDONLY)?, path)
            }
            FileType::Symlink | FileType::Fifo => {
                (self.emit)(Item::Entry(describe_special(parent, name, path, self.now)?))
            }
            // Sockets and devices hold no data.
            _ => Ok(()),
        }
    }

    pub(crate) fn file(&mut self, file: &File, path: &Bytes) -> io::Result<()> {
        for reading in 1..=MAX_READINGS {
            let before = file.metadata()?;
            let mut entry = entry(path, Kind::File { size: before.len() }, &before, self.now);
            entry.attributes = metadata::attributes(file)?;
            let is_small = before.len() <= MAX_BUFFERED;
            // A small file that gets no stamp is cheaper to read twice than to write to disk.
            let compares_content = self.file_system.is_in_memory(file)
                || (is_small && entry.changed.is_none() && self.scope.purpose == Purpose::Copy);
            let expected = compares_content.then(|| hash_content(file, &before, &mut |_| Ok(())).0);
            if let Some(hash) = expected {
                entry.changed = entry.changed.map(|time| mix(time, hash));
            }
            if self.omits(&entry) {
                return (self.emit)(Item::Unchanged(entry));
            }
            if self.scope.purpose == Purpose::Capture
                || (!compares_content
                    && self.file_system.clean(file, &before, (self.now)()).is_err())
            {
                entry.changed = None;
            }
            if !is_small || reading == MAX_READINGS {
                (self.emit)(Item::Entry(entry))?;
                return checked_content(file, &before, expected, self.emit);
            }
            let mut items = vec![Item::Entry(entry)];
            let mut buffer = |item| {
                items.push(item);
                Ok(())
            };
            if checked_content(file, &before, expected, &mut buffer).is_ok() {
                return items.into_iter().try_for_each(&mut self.emit);
            }
        }
        Ok(())
    }
}

/// Returns the entry of a symbolic link or a named pipe. It does not wake a program that waits at the pipe.
pub(crate) fn describe_special(
    parent: &File,
    name: &[u8],
    path: &Bytes,
    now: fn() -> Timestamp,
) -> io::Result<Entry> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let handle = File::from(openat(parent, name, flags, Mode::empty())?);
    let found = handle.metadata()?;
    if found.file_type().is_fifo() {
        let attributes = metadata::attributes_behind(&handle)?;
        return Ok(Entry { attributes, ..entry(path, Kind::Fifo, &found, now) });
    }
    let target = readlinkat(parent, name, Vec::new())?.into_bytes().into();
    Ok(entry(path, Kind::Symlink { target }, &found, now))
}

pub(crate) fn entry(path: &Bytes, kind: Kind, found: &Metadata, now: fn() -> Timestamp) -> Entry {
    let time = |seconds, nanoseconds: i64| FileTime(seconds, nanoseconds.try_into().unwrap_or(0));
    // Older agents send the exact time, and miss writes through maps. With another last bit, neither a
    // backup nor a move takes their content for current.
    let changed = time(found.ctime(), found.ctime_nsec() ^ 1);
    Entry {
        path: path.clone(),
        kind,
        mode: found.mode() & 0o7777,
        user: found.uid(),
        group: found.gid(),
        modified: time(found.mtime(), found.mtime_nsec()),
        changed: is_settled(found, now()).then_some(changed),
        inode: found.ino(),
        links: found.nlink(),
        attributes: Vec::new(),
    }
}

/// Returns a time that also stands for the hash of a content, and that a backup can store.
fn mix(time: FileTime, content: u64) -> FileTime {
    let mut hasher = DefaultHasher::new();
    (time, content).hash(&mut hasher);
    let hash = hasher.finish();
    FileTime((hash >> 32) as i64, hash as u32 % 1_000_000_000)
}

/// Like [`content`], but also fails if the content does not have the `expected` hash.
fn checked_content(
    file: &File,
    before: &Metadata,
    expected: Option<u64>,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let Some(expected) = expected else { return content(file, before, emit) };
    match hash_content(file, before, emit) {
        (hash, Ok(())) if hash != expected => Err(io::Error::other(Problem::CHANGED)),
        (_, result) => result,
    }
}

/// Like [`content`], with a hash of the items. A space that forges a collision only harms its own copies.
fn hash_content(
    file: &File,
    before: &Metadata,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> (u64, io::Result<()>) {
    let mut hasher = DefaultHasher::new();
    let result = content(file, before, &mut |item| {
        match &item {
            Item::Data(data) => (true, data).hash(&mut hasher),
            Item::Hole(length) => (false, length).hash(&mut hasher),
            _ => {}
        }
        emit(item)
    });
    (hasher.finish(), result)
}

/// Emits as many bytes as the file had `before`, even if it then fails because the file has changed
/// or cannot be read.
pub(crate) fn content(
    file: &File,
    before: &Metadata,
    emit: &mut dyn FnMut(Item) -> io::Result<()>,
) -> io::Result<()> {
    let (mut offset, mut next_hole, mut result) = (0, 0, Ok(()));
    while offset < before.len() {
        let rest = before.len() - offset;
        if next_hole <= offset {
            next_hole = seek(file, SeekFrom::Hole(offset)).unwrap_or(u64::MAX);
        }
        let (item, length) = piece(file, offset, rest, next_hole).unwrap_or_else(|error| {
            result = Err(error);
            (Item::Hole(rest), rest)
        });
        emit(item)?;
        offset += length;
    }
    let version = |found: &Metadata| (found.len(), found.ctime(), found.ctime_nsec());
    if !before.is_file() || version(&file.metadata()?) != version(before) {
        return Err(io::Error::other(Problem::CHANGED));
    }
    result
}

/// Returns the data or the hole at an offset, and its length, which is at most `rest`.
fn piece(file: &File, offset: u64, mut rest: u64, next_hole: u64) -> io::Result<(Item, u64)> {
    if next_hole > offset {
        rest = rest.min(next_hole - offset);
    } else {
        let hole = match seek(file, SeekFrom::Data(offset)) {
            Ok(data) => data.saturating_sub(offset).min(rest),
            Err(Errno::NXIO) => rest,
            Err(_) => 0,
        };
        if hole > 0 {
            return Ok((Item::Hole(hole), hole));
        }
    }
    let length = rest.min(MAX_DATA as u64);
    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, offset)?;
    Ok((Item::Data(data.into()), length))
}
