//! Lays the tree of a system over its image, which nothing else may use.

use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io,
    os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        files::{Entry, Item, Kind, MAX_DATA, Problem},
        system::DELETED,
    },
    clock::Timestamp,
};
use rustix::{
    fs::{
        AtFlags, FileType, Mode, OFlags, linkat, mkdirat, mknodat, openat, readlinkat, symlinkat,
        syncfs,
    },
    io::Errno,
};

use super::{is_foreign, is_whole, read_file, remove};
use crate::tree::{
    directory, metadata,
    read::{self, describe, join},
};

/// Maximum size of a file [`DELETED`], in bytes.
const MAX_DELETED: u64 = 64 << 20;

/// Writes a tree below a root, and waits until it is on disk.
pub(super) fn unpack(tree: &File, root: &File) -> io::Result<()> {
    let mut unpacker =
        Unpacker { root, is_whole: is_whole(tree), links: HashMap::new(), path: Bytes::new() };
    let unpacked = unpacker.directory(tree, root, &Bytes::new()).and_then(|()| Ok(syncfs(root)?));
    unpacked.map_err(|error| {
        let problem = Problem { path: unpacker.path, cause: error.to_string() };
        io::Error::other(format!("cannot write {problem}"))
    })
}

struct Unpacker<'a> {
    root: &'a File,
    /// Whether the tree has all files, so that every other one must go.
    is_whole: bool,
    /// The first path of each file with several links, by inode.
    links: HashMap<u64, Bytes>,
    /// The path of the current entry.
    path: Bytes,
}

impl Unpacker<'_> {
    fn directory(&mut self, from: &File, to: &File, path: &Bytes) -> io::Result<()> {
        let mut names = directory::names(from)?;
        let has_list = names.remove(DELETED.as_bytes());
        let list =
            if has_list { read_file(from, DELETED.as_bytes(), MAX_DELETED) } else { Vec::new() };
        let deleted: BTreeSet<_> = list.split(|byte| *byte == 0).collect();
        for name in directory::names(to)? {
            self.path = join(path, &name);
            let is_gone =
                if self.is_whole { !names.contains(&name) } else { deleted.contains(&*name) };
            if is_gone && !is_foreign(&self.path) {
                remove(to, &name)?;
            }
        }
        for name in names {
            let path = join(path, &name);
            if !is_foreign(&path) {
                self.entry(from, to, &name, &path)?;
            }
        }
        let wanted = describe(from, path, Timestamp::now)?;
        if !has_same_metadata(to, &wanted)? {
            self.path = path.clone();
            metadata::clear_attributes(to)?;
            tolerate(metadata::apply(to, &wanted))?;
        }
        Ok(())
    }

    fn entry(&mut self, from: &File, to: &File, name: &[u8], path: &Bytes) -> io::Result<()> {
        self.path = path.clone();
        // The mounts of a job are the engine's files, and the `VOLUME`s of the image.
        if matches!(directory::open(to, name, OFlags::RDONLY), Err(Errno::XDEV)) {
            return Ok(());
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = File::from(openat(from, name, flags, Mode::empty())?).metadata()?;
        let entry = |kind| read::entry(path, kind, &found, Timestamp::now);
        if found.is_dir() {
            let inner = directory::open(to, name, OFlags::DIRECTORY).or_else(|_| {
                remove(to, name)?;
                mkdirat(to, name, Mode::RWXU)?;
                io::Result::Ok(directory::open(to, name, OFlags::DIRECTORY)?)
            })?;
            self.directory(&directory::open(from, name, OFlags::DIRECTORY)?, &inner, path)
        } else if found.is_file() {
            self.file(&directory::open(from, name, OFlags::RDONLY)?, to, name, path)
        } else if found.file_type().is_fifo() {
            remove(to, name)?;
            mknodat(to, name, FileType::Fifo, Mode::RUSR, 0)?;
            tolerate(metadata::apply(
                &directory::open(to, name, OFlags::RDONLY)?,
                &entry(Kind::Fifo),
            ))
        } else {
            let target = readlinkat(from, name, Vec::new())?;
            if self.is_whole && readlinkat(to, name, Vec::new()).as_ref() == Ok(&target) {
                return Ok(());
            }
            remove(to, name)?;
            symlinkat(&*target, to, name)?;
            let kind = Kind::Symlink { target: target.into_bytes().into() };
            metadata::apply_to_link(to, name, &entry(kind))
        }
    }

    fn file(&mut self, from: &File, to: &File, name: &[u8], path: &Bytes) -> io::Result<()> {
        let (wanted, found) = (describe(from, path, Timestamp::now)?, from.metadata()?);
        // A file that the image has already must not take room a second time.
        if self.is_whole
            && let Ok(present) = directory::open(to, name, OFlags::RDONLY)
            && has_same_metadata(&present, &wanted)?
            && has_same_content(from, &present, found.len())?
        {
            return Ok(());
        }
        remove(to, name)?;
        if found.nlink() > 1 {
            match self.links.get(&found.ino()) {
                // This walk has made each name on that path a directory.
                Some(first) => return Ok(linkat(self.root, &**first, to, name, AtFlags::empty())?),
                None => self.links.insert(found.ino(), path.clone()),
            };
        }
        let file = directory::open(to, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        let mut offset = 0;
        read::content(from, &found, &mut |item| {
            offset += match item {
                Item::Data(data) => file.write_all_at(&data, offset).map(|()| data.len() as u64)?,
                Item::Hole(length) => length,
                _ => 0,
            };
            Ok(())
        })?;
        file.set_len(found.len())?;
        tolerate(metadata::apply(&file, &wanted))
    }
}

/// Accepts that the file system of the engine lacks extended attributes.
fn tolerate(applied: io::Result<()>) -> io::Result<()> {
    applied.or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::NOTSUP) => Ok(()),
        _ => Err(error),
    })
}

fn has_same_metadata(file: &File, wanted: &Entry) -> io::Result<bool> {
    let key = |one: Entry| (one.kind, one.mode, one.user, one.group, one.modified, one.attributes);
    let kind = file.metadata()?.file_type();
    Ok((kind.is_file() || kind.is_dir())
        && key(describe(file, &wanted.path, Timestamp::now)?) == key(wanted.clone()))
}

fn has_same_content(a: &File, b: &File, length: u64) -> io::Result<bool> {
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
