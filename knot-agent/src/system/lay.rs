//! Lays the changes of a system over a directory. Nothing else may use either.

use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io::{self, Read as _},
    os::{
        fd::AsRawFd as _,
        unix::fs::{FileExt as _, MetadataExt as _},
    },
};

use bytes::Bytes;
use knot_protocol::{
    agent::files::{Entry, Kind, MAX_DATA, Problem},
    clock::Timestamp,
};
use rustix::{
    fs::{
        AtFlags, FileType, Mode, OFlags, SeekFrom, Stat, XattrFlags, chmodat, linkat, lsetxattr,
        mkdirat, mknodat, openat, readlinkat, seek, statat, symlinkat,
    },
    io::Errno,
};

use super::{
    changes::{Changes, Visitor},
    descend,
    linked::Linked,
    remove, split,
};
use crate::tree::{
    directory, metadata,
    read::{self, describe, describe_special, join},
};

/// Lays the changes at and below `path` over `target`. That stands for the directory at `path`, or gets the file
/// at `path`. If the changes are whole, all other entries go. Returns the first entry that lacks some metadata.
pub(super) fn lay(
    changes: Changes<'_>,
    path: &Bytes,
    target: &File,
    is_whole: bool,
    linked: Option<&Linked>,
) -> io::Result<Option<Problem>> {
    let (directories, links, failure, inexact) = Default::default();
    let mut layer = Layer {
        changes,
        top: path,
        target,
        is_whole,
        linked,
        directories,
        links,
        failure,
        inexact,
    };
    let walked = changes.walk(path, &mut layer);
    match layer.failure {
        Some(problem) => Err(io::Error::other(format!("cannot copy {problem}"))),
        None => walked.map(|()| layer.inexact),
    }
}

struct Layer<'a> {
    changes: Changes<'a>,
    top: &'a [u8],
    target: &'a File,
    is_whole: bool,
    /// The files that need no copy.
    linked: Option<&'a Linked>,
    /// The open directories of the target, each with the names that no change has had so far.
    directories: Vec<(File, BTreeSet<Vec<u8>>)>,
    /// The first path of each entry with several names, by device and inode.
    links: HashMap<(u64, u64), Bytes>,
    failure: Option<Problem>,
    inexact: Option<Problem>,
}

impl Visitor for Layer<'_> {
    fn enter(&mut self, _: &File, path: &Bytes, is_changed: bool) -> io::Result<()> {
        self.open(path, is_changed).or_else(|error| self.problem(path.clone(), error))
    }

    fn leave(&mut self, directory: &File, path: &Bytes) -> io::Result<()> {
        self.close(directory, path).or_else(|error| self.problem(path.clone(), error))
    }

    fn change(&mut self, parent: &File, name: &[u8], path: &Bytes, found: &Stat) -> io::Result<()> {
        self.entry(parent, name, path, found).or_else(|error| self.problem(path.clone(), error))
    }

    fn deletions(&mut self, _: &File, path: &Bytes, names: &[u8]) -> io::Result<()> {
        // The list can be forged, so only names that the directory has count.
        for name in names.split(|byte| *byte == 0) {
            if !self.changes.skips(&join(path, name)) && self.take_name(name) {
                remove(self.current(), name)?;
            }
        }
        Ok(())
    }

    fn problem(&mut self, path: Bytes, error: io::Error) -> io::Result<()> {
        self.failure.get_or_insert_with(|| Problem { path, cause: error.to_string() });
        // Without its number, the walk cannot take the error for an entry that has just gone.
        Err(error.kind().into())
    }
}

impl Layer<'_> {
    fn current(&self) -> &File {
        self.directories.last().map_or(self.target, |(directory, _)| directory)
    }

    /// Returns whether the current directory had this name before.
    fn take_name(&mut self, name: &[u8]) -> bool {
        self.directories.last_mut().is_some_and(|(_, others)| others.remove(name))
    }

    fn open(&mut self, path: &[u8], is_changed: bool) -> io::Result<()> {
        let name = split(path).1;
        self.take_name(name);
        let opened = match self.directories.last() {
            Some((parent, _)) => make_directory(parent, name)?,
            None => self.target.try_clone()?,
        };
        if is_changed {
            metadata::clear_attributes(&opened)?;
        }
        let names = directory::names(&opened)?;
        self.directories.push((opened, names));
        Ok(())
    }

    fn close(&mut self, from: &File, path: &Bytes) -> io::Result<()> {
        let (Some((to, others)), None) = (self.directories.pop(), &self.failure) else {
            return Ok(());
        };
        let is_gone = |name: &&Vec<u8>| self.is_whole && !self.changes.skips(&join(path, name));
        others.iter().filter(is_gone).try_for_each(|name| remove(&to, name))?;
        let wanted = describe(from, path, Timestamp::now)?;
        match has_same_metadata(&to, &wanted)? {
            true => Ok(()),
            false => self.note(metadata::apply(&to, &wanted), path),
        }
    }

    fn entry(&mut self, from: &File, on_disk: &[u8], path: &Bytes, found: &Stat) -> io::Result<()> {
        let (name, kind) = (split(path).1, FileType::from_raw_mode(found.st_mode));
        let exists = self.take_name(name);
        let (linked, mut own) = (self.linked.filter(|linked| linked.has(found)), *found);
        if linked.is_some() {
            // That link is not one of the file's names in the system.
            own.st_nlink -= 1;
        }
        if own.st_nlink > 1 {
            let first = self
                .links
                .entry((found.st_dev, found.st_ino))
                .or_insert_with(|| path.clone())
                .clone();
            if first != path {
                return self.link(&first, name);
            }
        }
        let to = self.current();
        if exists {
            // An entry that the image has already must not take room a second time.
            if self.is_whole && is_present(from, on_disk, &own, to, path)? {
                return Ok(());
            }
            remove(to, name)?;
        }
        if linked.is_some_and(|linked| linked.place(found, to, name).is_ok()) {
            return Ok(());
        }
        let applied = match kind {
            FileType::RegularFile => {
                let source = directory::open(from, on_disk, OFlags::RDONLY)?;
                let copy =
                    directory::open(to, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
                copy_content(&source, &copy, found.st_size.unsigned_abs())?;
                metadata::apply(&copy, &describe(&source, path, Timestamp::now)?)
            }
            FileType::Symlink => {
                symlinkat(readlinkat(from, on_disk, Vec::new())?, to, name)?;
                metadata::apply_to_link(
                    to,
                    name,
                    &describe_special(from, on_disk, path, Timestamp::now)?,
                )
            }
            _ => copy_node(from, on_disk, found, to, path),
        };
        self.note(applied, path)
    }

    /// Gives an earlier entry a further name in the current directory.
    fn link(&self, first: &[u8], name: &[u8]) -> io::Result<()> {
        let (parent, first) = split(first.strip_prefix(self.top).unwrap_or(first));
        let (from, to) = (descend(self.target, parent)?, self.current());
        let inode = |at: &File, name: &[u8]| {
            statat(at, name, AtFlags::SYMLINK_NOFOLLOW).map(|found| (found.st_dev, found.st_ino))
        };
        if inode(&from, first) == inode(to, name) {
            return Ok(());
        }
        remove(to, name)?;
        Ok(linkat(&from, first, to, name, AtFlags::empty())?)
    }

    /// Goes on if the engine does not allow some metadata. The system could never start otherwise.
    fn note(&mut self, applied: io::Result<()>, path: &Bytes) -> io::Result<()> {
        applied.or_else(|error| match Errno::from_io_error(&error) {
            Some(Errno::NOTSUP | Errno::PERM | Errno::INVAL) => {
                self.inexact.get_or_insert_with(|| Problem {
                    path: path.clone(),
                    cause: error.to_string(),
                });
                Ok(())
            }
            _ => Err(error),
        })
    }
}

/// Opens a directory, which replaces an entry of another type.
pub(super) fn make_directory(parent: &File, name: &[u8]) -> io::Result<File> {
    directory::open(parent, name, OFlags::DIRECTORY).or_else(|_| {
        remove(parent, name)?;
        mkdirat(parent, name, Mode::from_raw_mode(0o755))?;
        Ok(directory::open(parent, name, OFlags::DIRECTORY)?)
    })
}

/// Copies the parts between the holes, within the kernel.
fn copy_content(from: &File, mut to: &File, length: u64) -> io::Result<()> {
    let mut end = 0;
    while end < length {
        let start = match seek(from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(length),
            start => start?,
        };
        end = seek(from, SeekFrom::Hole(start))?;
        seek(from, SeekFrom::Start(start)).and(seek(to, SeekFrom::Start(start)))?;
        io::copy(&mut from.take(end.saturating_sub(start)), &mut to)?;
    }
    Ok(())
}

/// Copies a named pipe, a socket or a device, without opening it. A rootless engine cannot create devices.
fn copy_node(from: &File, on_disk: &[u8], found: &Stat, to: &File, path: &Bytes) -> io::Result<()> {
    let (name, flags) = (split(path).1, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC);
    let node = File::from(openat(from, on_disk, flags, Mode::empty())?);
    mknodat(to, name, FileType::from_raw_mode(found.st_mode), Mode::RUSR, found.st_rdev)?;
    metadata::apply_to_link(
        to,
        name,
        &read::entry(path, Kind::Fifo, &node.metadata()?, Timestamp::now),
    )?;
    let copy = [format!("/proc/self/fd/{}/", to.as_raw_fd()).as_bytes(), name].concat();
    for (attribute, value) in metadata::attributes_behind(&node)? {
        lsetxattr(&*copy, &*attribute, &value, XattrFlags::empty())?;
    }
    Ok(chmodat(to, name, Mode::from_raw_mode(found.st_mode), AtFlags::empty())?)
}

/// Returns whether the directory `to` has an equal file or link.
fn is_present(
    from: &File,
    on_disk: &[u8],
    found: &Stat,
    to: &File,
    path: &Bytes,
) -> io::Result<bool> {
    let key = |one: &Stat| {
        (one.st_mode, one.st_uid, one.st_gid, one.st_mtime, one.st_mtime_nsec, one.st_nlink)
    };
    let name = split(path).1;
    Ok(key(found) == key(&statat(to, name, AtFlags::SYMLINK_NOFOLLOW)?)
        && match FileType::from_raw_mode(found.st_mode) {
            FileType::Symlink => {
                readlinkat(from, on_disk, Vec::new())? == readlinkat(to, name, Vec::new())?
            }
            FileType::RegularFile => {
                let a = directory::open(from, on_disk, OFlags::RDONLY)?;
                let b = directory::open(to, name, OFlags::RDONLY)?;
                has_same_metadata(&b, &describe(&a, path, Timestamp::now)?)?
                    && has_same_content(&a, &b)?
            }
            _ => false,
        })
}

fn has_same_metadata(file: &File, wanted: &Entry) -> io::Result<bool> {
    let key = |one: Entry| (one.kind, one.mode, one.user, one.group, one.modified, one.attributes);
    Ok(key(describe(file, &wanted.path, Timestamp::now)?) == key(wanted.clone()))
}

fn has_same_content(a: &File, b: &File) -> io::Result<bool> {
    let length = a.metadata()?.size();
    for offset in (0..length).step_by(MAX_DATA) {
        let piece = |file: &File| {
            let mut bytes = vec![0; (length - offset).min(MAX_DATA as u64) as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        };
        if piece(a)? != piece(b)? {
            return Ok(false);
        }
    }
    Ok(true)
}
