//! Packs a file or a directory of a snapshot as a `tar` archive, while it is read.
//!
//! An archive for the agent's module `put_back` also has *notes*: entries that describe what a snapshot of [`Today`] has
//! at their path. The content of a note is `d` for a directory, `l` and the target for a symbolic link, or `f` and the
//! chunks for a file. Each chunk is its length in four bytes, big-endian, and its SHA-256.

use std::{io, mem};

use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_core::agent::{
    files::{Entry, Item, Kind},
    system::DELETED,
};
use tar::{Builder, EntryType, Header};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    error::Error,
    layers::{Found, Layers},
    node,
    read::Reader,
};

/// Maximum number of items or notes that wait to be packed.
const QUEUE_CAPACITY: usize = 32;
/// The size from which a piece of an archive is sent, in bytes.
const PIECE: usize = 256 << 10;
const BLOCK: u64 = 512;
/// The type of a note about the file that the next entry replaces.
const REPLACED: u8 = b'P';
/// The type of a note about an entry to delete.
const REMOVED: u8 = b'R';

/// An entry of [`Today`], and the content of its note.
type Note = (Entry, Vec<u8>);

/// A snapshot of the files that an archive is about to replace.
pub struct Today {
    /// The snapshot.
    pub reader: Reader,
    /// The path of those files in it. It need not exist.
    pub path: Vec<u8>,
    /// Whether to delete the entries that the archive lacks.
    pub deletes: bool,
}

impl Today {
    async fn send_notes(self, to: mpsc::Sender<Note>) -> Result<(), Error> {
        let layers = Layers::from(self.reader.clone());
        let mut entries = match layers.walk_from(self.path.into()).await {
            Err(Error::NotFound(..)) => return Ok(()),
            entries => entries?,
        };
        while let Some(Found { entry, chunks, .. }) = entries.try_next().await? {
            let mut note = match &entry.kind {
                Kind::Directory => b"d".to_vec(),
                Kind::File { .. } => b"f".to_vec(),
                Kind::Symlink { target } => [b"l".as_slice(), &target[..]].concat(),
                Kind::Fifo => continue,
            };
            for id in chunks {
                // No file matches a chunk that the repository has lost.
                let found = self.reader.indexed.get_index_entry(&id);
                note.extend(found.map_or(0, |found| found.data_length()).to_be_bytes());
                note.extend(hex::decode(id.to_hex().as_str()).unwrap_or_default());
            }
            if to.send((entry, note)).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

impl Reader {
    /// Returns an archive in which the entry at `path` has this relative `name`. It has no named pipes, and a hard link
    /// becomes a file of its own. The entry may be missing if `today` deletes.
    pub fn pack(
        self,
        path: Vec<u8>,
        name: Vec<u8>,
        today: Option<Today>,
    ) -> BoxStream<'static, Result<Bytes, Error>> {
        let (to, pieces) = mpsc::channel(1);
        let deletes = today.as_ref().is_some_and(|today| today.deletes);
        let packer = Packer { builder: Builder::new(Vec::new()), name, deletes, padding: None, to };
        let task = AbortOnDropHandle::new(tokio::spawn(packer.run(self, path, today)));
        stream::try_unfold((pieces, task), |(mut pieces, task)| async move {
            let Some(piece) = pieces.recv().await else {
                task.await.map_err(|error| Error::Repository(error.to_string()))??;
                return Ok(None);
            };
            Ok(Some((piece, (pieces, task))))
        })
        .boxed()
    }
}

struct Packer {
    builder: Builder<Vec<u8>>,
    name: Vec<u8>,
    deletes: bool,
    /// The number of zeros after the content of the current file; `None` if no file takes content.
    padding: Option<u64>,
    to: mpsc::Sender<Bytes>,
}

impl Packer {
    async fn run(self, reader: Reader, path: Vec<u8>, today: Option<Today>) -> Result<(), Error> {
        let (item_sender, items) = mpsc::channel(QUEUE_CAPACITY);
        let (note_sender, notes) = mpsc::channel(QUEUE_CAPACITY);
        let is_empty = self.deletes && matches!(reader.node(&path).await, Err(Error::NotFound(..)));
        let read = async move {
            if is_empty {
                item_sender.send(Item::End).await.ok();
                return Ok(());
            }
            Layers::from(reader).send_path(&path, item_sender).await
        };
        let describe = async move {
            let Some(today) = today else { return Ok(()) };
            today.send_notes(note_sender).await
        };
        let write = async move {
            let written = self.write(items, notes).await;
            written.map_err(|error| Error::Repository(format!("cannot pack a file: {error}")))
        };
        tokio::try_join!(read, describe, write).map(drop)
    }

    /// Merges items and notes, which have the same order.
    async fn write(
        mut self,
        mut items: mpsc::Receiver<Item>,
        mut notes: mpsc::Receiver<Note>,
    ) -> io::Result<()> {
        let mut next = notes.recv().await;
        while let Some(item) = items.recv().await {
            self.send(PIECE).await?;
            let entry = match item {
                Item::Data(data) if self.padding.is_some() => {
                    self.builder.get_mut().extend_from_slice(&data);
                    continue;
                }
                Item::Entry(entry) => Some(entry),
                Item::End => None,
                _ => continue,
            };
            self.builder.get_mut().extend((0..self.padding.take().unwrap_or(0)).map(|_| 0));
            while let Some(note) = next.take_if(|note| self.is_due(&note.0, entry.as_ref())) {
                self.add_note(note, entry.as_ref())?;
                self.send(PIECE).await?;
                next = notes.recv().await;
            }
            match entry {
                Some(entry) => self.begin(&entry)?,
                None => self.builder.finish()?,
            }
        }
        self.send(1).await
    }

    /// Sends the packed bytes, if there are at least `minimum`.
    async fn send(&mut self, minimum: usize) -> io::Result<()> {
        if self.builder.get_ref().len() < minimum {
            return Ok(());
        }
        let piece = Bytes::from(mem::take(self.builder.get_mut()));
        self.to.send(piece).await.map_err(io::Error::other)
    }

    /// Returns whether a note comes before the `next` entry, or before the end.
    fn is_due(&self, noted: &Entry, next: Option<&Entry>) -> bool {
        next.map_or(self.deletes, |next| noted.names().le(next.names()))
    }

    fn add_note(&mut self, (noted, note): Note, next: Option<&Entry>) -> io::Result<()> {
        let is_directory = |entry: &Entry| entry.kind == Kind::Directory;
        let is_replaced = next.is_some_and(|next| {
            next.path == noted.path && is_directory(next) == is_directory(&noted)
        });
        let Some(path) = self.path_of(&noted).filter(|_| is_replaced || self.deletes) else {
            return Ok(());
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::new(if is_replaced { REPLACED } else { REMOVED }));
        header.set_size(note.len() as u64);
        self.builder.append_data(&mut header, node::path(&path), note.as_slice())
    }

    /// Returns the path of an entry in the archive, unless that leaves it out.
    fn path_of(&self, entry: &Entry) -> Option<Vec<u8>> {
        let names = [&*self.name, &entry.path].into_iter().filter(|name| !name.is_empty());
        let path = Vec::from_iter(names).join(&b'/');
        (!path.is_empty() && entry.names().last() != Some(DELETED.as_bytes())).then_some(path)
    }

    /// Writes the header of an entry. The builder gets no content, so that no file has to fit into memory.
    fn begin(&mut self, entry: &Entry) -> io::Result<()> {
        let Some(path) = self.path_of(entry) else { return Ok(()) };
        let (mut header, path) = (Header::new_gnu(), node::path(&path));
        header.set_mode(entry.mode);
        header.set_uid(entry.user.into());
        header.set_gid(entry.group.into());
        header.set_mtime(entry.modified.0.try_into().unwrap_or(0));
        header.set_size(0);
        match &entry.kind {
            Kind::Directory => header.set_entry_type(EntryType::Directory),
            Kind::File { size } => {
                header.set_entry_type(EntryType::Regular);
                header.set_size(*size);
                self.padding = Some(size.wrapping_neg() % BLOCK);
            }
            Kind::Symlink { target } => {
                header.set_entry_type(EntryType::Symlink);
                return self.builder.append_link(&mut header, path, node::path(target));
            }
            Kind::Fifo => return Ok(()),
        }
        self.builder.append_data(&mut header, path, io::empty())
    }
}
