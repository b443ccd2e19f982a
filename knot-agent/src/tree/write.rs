//! Makes a tree equal to a stream: creates and replaces its entries, and removes all others.

use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io,
    os::unix::fs::FileExt as _,
};

use bytes::Bytes;
use knot_protocol::agent::files::{Entry, FileTime, Item, Kind, Problem, Sequence, Written};
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, fchmod, mkdirat, mknodat, statat, symlinkat, syncfs,
};

use super::{directory, metadata};

/// Maximum number of entries to report whose metadata could not be set. They must fit in one frame.
const MAX_INEXACT: usize = 5;
/// The size of the smallest hole on common file systems, in bytes.
const BLOCK: usize = 4_096;

static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Writes a stream below `root`, which nothing else may use, and waits until it is on disk.
pub(crate) fn write(root: File, items: impl Iterator<Item = Item>) -> Written {
    let (directories, file, links, path, inexact) = Default::default();
    let mut writer = Writer { root, directories, file, links, path, inexact };
    match writer.write(items) {
        Ok(()) => Written::Done { inexact: writer.inexact },
        Err(error) => Written::Failed(Problem { path: writer.path, cause: error.to_string() }),
    }
}

struct Writer {
    root: File,
    /// The directories from the root to the current entry.
    directories: Vec<OpenDirectory>,
    /// The file that receives content; `None` if the content is that of a further hard link.
    file: Option<OpenFile>,
    /// The type and the first path of each entry with several links, by inode and modification time.
    /// The inode alone is not enough: a running space can reuse it.
    links: HashMap<(u64, FileTime), (Kind, Bytes)>,
    /// The path of the current entry.
    path: Bytes,
    inexact: Vec<Problem>,
}

struct OpenDirectory {
    handle: File,
    entry: Entry,
    /// The existing names that the stream has not listed so far.
    unlisted: BTreeSet<Vec<u8>>,
}

struct OpenFile {
    handle: File,
    entry: Entry,
    offset: u64,
    /// The end of the last write.
    length: u64,
}

impl OpenFile {
    /// Writes the next bytes, except for blocks of zeros: a backup does not know where holes were.
    fn append(&mut self, mut data: &[u8]) -> io::Result<()> {
        while !data.is_empty() {
            let (first, rest) = data.split_at(data.len().min(BLOCK - self.offset as usize % BLOCK));
            let is_hole = ZEROS.starts_with(first);
            let alike = rest.chunks(BLOCK).take_while(|block| ZEROS.starts_with(block) == is_hole);
            let (run, rest) = data.split_at(first.len() + alike.map(<[u8]>::len).sum::<usize>());
            let end = self.offset + run.len() as u64;
            if !is_hole {
                self.handle.write_all_at(run, self.offset)?;
                self.length = end;
            }
            (self.offset, data) = (end, rest);
        }
        Ok(())
    }
}

impl Writer {
    fn write(&mut self, items: impl Iterator<Item = Item>) -> io::Result<()> {
        let mut sequence = Sequence::default();
        for item in items {
            sequence.accept(&item).map_err(io::Error::other)?;
            match (item, &mut self.file) {
                (Item::Entry(entry), _) if entry.path.is_empty() => {
                    fchmod(&self.root, Mode::RWXU)?;
                    self.enter(self.root.try_clone()?, entry)?;
                }
                (Item::Entry(entry), _) => self.add(entry, false)?,
                (Item::Unchanged(entry), _) => self.add(entry, true)?,
                (Item::Data(data), Some(file)) => file.append(&data)?,
                (Item::Hole(length), Some(file)) => file.offset += length,
                (Item::Data(_) | Item::Hole(_) | Item::Problem(_), _) => {}
                (Item::End, _) => {
                    self.close(0)?;
                    return Ok(syncfs(&self.root)?);
                }
            }
        }
        Err(io::Error::other("the stream of files was interrupted"))
    }

    fn add(&mut self, entry: Entry, is_unchanged: bool) -> io::Result<()> {
        self.close(entry.names().count())?;
        self.path = entry.path.clone();
        let name = &*entry.names().last().unwrap_or_default().to_vec();
        let first_link = self.first_link(&entry);
        let parent = self.directories.last_mut().ok_or(io::ErrorKind::NotFound)?;
        let (exists, parent) = (parent.unlisted.remove(name), &parent.handle);
        if is_unchanged && first_link.is_none() {
            return check_size(parent, name, &entry);
        }
        if exists {
            match directory::unlock(parent, name)? {
                Some(handle) if entry.kind == Kind::Directory => return self.enter(handle, entry),
                _ => directory::remove(parent, name)?,
            }
        }
        match first_link {
            Some(first) => directory::link(&self.root, &first, parent, name),
            None => self.create(name, entry),
        }
    }

    fn create(&mut self, name: &[u8], entry: Entry) -> io::Result<()> {
        let parent = &self.directories.last().ok_or(io::ErrorKind::NotFound)?.handle;
        match &entry.kind {
            Kind::Directory => {
                mkdirat(parent, name, Mode::RWXU)?;
                let handle = directory::open(parent, name, OFlags::DIRECTORY)?;
                self.directories.push(OpenDirectory { handle, entry, unlisted: BTreeSet::new() });
            }
            Kind::File { .. } => {
                let handle =
                    directory::open(parent, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
                self.file = Some(OpenFile { handle, entry, offset: 0, length: 0 });
            }
            Kind::Symlink { target } => {
                symlinkat(&**target, parent, name)?;
                self.note(metadata::apply_to_link(parent, name, &entry), entry);
            }
            Kind::Fifo => {
                mknodat(parent, name, FileType::Fifo, Mode::RUSR, 0)?;
                let handle = directory::open(parent, name, OFlags::RDONLY)?;
                self.note(metadata::apply(&handle, &entry), entry);
            }
        }
        Ok(())
    }

    /// Returns the earlier path of an entry that has several links.
    fn first_link(&mut self, entry: &Entry) -> Option<Bytes> {
        if entry.links < 2 || entry.kind == Kind::Directory {
            return None;
        }
        let key = (entry.inode, entry.modified);
        if let Some((_, first)) = self.links.get(&key).filter(|(kind, _)| *kind == entry.kind) {
            return Some(first.clone());
        }
        self.links.insert(key, (entry.kind.clone(), entry.path.clone()));
        None
    }

    /// Begins a directory that exists already.
    fn enter(&mut self, handle: File, entry: Entry) -> io::Result<()> {
        metadata::clear_attributes(&handle)?;
        let unlisted = directory::names(&handle)?;
        self.directories.push(OpenDirectory { handle, entry, unlisted });
        Ok(())
    }

    /// Completes the current file, and all directories except for the first `depth`.
    fn close(&mut self, depth: usize) -> io::Result<()> {
        if let Some(OpenFile { handle, entry, offset, length }) = self.file.take() {
            if length < offset {
                handle.set_len(offset)?;
            }
            self.note(metadata::apply(&handle, &entry), entry);
        }
        while self.directories.len() > depth
            && let Some(OpenDirectory { handle, entry, unlisted }) = self.directories.pop()
        {
            unlisted.iter().try_for_each(|name| directory::remove(&handle, name))?;
            self.note(metadata::apply(&handle, &entry), entry);
        }
        Ok(())
    }

    fn note(&mut self, applied: io::Result<()>, entry: Entry) {
        if let Err(error) = applied
            && self.inexact.len() < MAX_INEXACT
        {
            self.inexact.push(Problem { path: entry.path, cause: error.to_string() });
        }
    }
}

/// Checks a file that an earlier stream has written.
fn check_size(parent: &File, name: &[u8], entry: &Entry) -> io::Result<()> {
    let found = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let is_file = FileType::from_raw_mode(found.st_mode) == FileType::RegularFile;
    if is_file && entry.kind == (Kind::File { size: found.st_size.unsigned_abs() }) {
        return Ok(());
    }
    Err(io::Error::other("the earlier copy of the file is damaged"))
}
