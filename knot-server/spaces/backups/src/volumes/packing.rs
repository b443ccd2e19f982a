//! Packs a file or a directory of a snapshot as a `tar` archive, while it is read.

use std::{io, mem};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use knot_core::agent::{
    files::{Entry, Item, Kind},
    system::DELETED,
};
use tar::{Builder, EntryType, Header};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{error::Error, layers::Layers, node, read::Reader};

/// Maximum number of items in one piece of an archive.
const PIECE: usize = 32;
const BLOCK: u64 = 512;

impl Reader {
    /// Returns an archive in which the entry at `path` has this relative `name`. It has no named pipes, and a hard link
    /// becomes a file of its own.
    pub fn pack(self, path: Vec<u8>, name: Vec<u8>) -> BoxStream<'static, Result<Bytes, Error>> {
        let (sender, items) = mpsc::channel(PIECE);
        let read = tokio::spawn(async move { Layers::from(self).send_path(&path, sender).await });
        let packer = Packer { builder: Builder::new(Vec::new()), name, padding: None };
        let state = (items, AbortOnDropHandle::new(read), packer);
        stream::try_unfold(state, |(mut items, read, mut packer)| async move {
            let mut piece = Vec::new();
            if items.recv_many(&mut piece, PIECE).await == 0 {
                read.await.map_err(|error| Error::Repository(error.to_string()))??;
                return Ok(None);
            }
            let added = piece.into_iter().try_for_each(|item| packer.add(item));
            added.map_err(|error| Error::Repository(format!("cannot pack a file: {error}")))?;
            Ok(Some((mem::take(packer.builder.get_mut()).into(), (items, read, packer))))
        })
        .boxed()
    }
}

struct Packer {
    builder: Builder<Vec<u8>>,
    name: Vec<u8>,
    /// The number of zeros after the content of the current file; `None` if no file takes content.
    padding: Option<u64>,
}

impl Packer {
    fn add(&mut self, item: Item) -> io::Result<()> {
        if let Item::Data(data) = &item {
            if self.padding.is_some() {
                self.builder.get_mut().extend_from_slice(data);
            }
            return Ok(());
        }
        self.builder.get_mut().extend((0..self.padding.take().unwrap_or(0)).map(|_| 0));
        match item {
            Item::Entry(entry) => self.begin(&entry),
            Item::End => self.builder.finish(),
            _ => Ok(()),
        }
    }

    /// Writes the header of an entry. The builder gets no content, so that no file has to fit into memory.
    fn begin(&mut self, entry: &Entry) -> io::Result<()> {
        let names = [&*self.name, &entry.path].into_iter().filter(|name| !name.is_empty());
        let path = Vec::from_iter(names).join(&b'/');
        if path.is_empty() || entry.names().last() == Some(DELETED.as_bytes()) {
            return Ok(());
        }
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
