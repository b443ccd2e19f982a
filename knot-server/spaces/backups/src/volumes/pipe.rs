//! Passes entries and their content from a task to rustic's threads.

use std::{io, path::PathBuf};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult, repofile::Node};
use tokio::sync::mpsc;

/// Maximum number of entries that wait for rustic.
const QUEUED_ENTRIES: usize = 32;
/// Maximum number of pieces of one file that wait for rustic.
const QUEUED_PIECES: usize = 16;

type Queued = ReadSourceEntry<Content>;

/// Creates a pipe. rustic finishes its snapshot when the inlet is dropped.
pub(super) fn pipe() -> (Inlet, Outlet) {
    let (entries, receiver) = mpsc::channel(QUEUED_ENTRIES);
    (Inlet { entries, file: None, filler: None }, Outlet(Some(receiver).into()))
}

/// The task's end of a pipe.
pub(super) struct Inlet {
    entries: mpsc::Sender<Queued>,
    /// The queue for the content of the last entry.
    file: Option<mpsc::Sender<Bytes>>,
    /// rustic reads a file only once it has the next entry, which a stream has after the content. So
    /// if the content does not fit into its queue, this entry follows. It cannot be opened, and
    /// rustic leaves it out.
    filler: Option<Queued>,
}

impl Inlet {
    /// Sends an entry. The content of a file follows, unless the parent snapshot has it.
    pub(super) async fn entry(&mut self, path: PathBuf, node: Node) {
        let (file, pieces) = mpsc::channel(QUEUED_PIECES);
        let open = Some(Content { pieces, piece: Bytes::new(), missing: node.meta.size });
        let filler = Node { name: node.name.clone(), ..Node::default() };
        self.file = Some(file);
        self.filler = Some(Queued { path: path.clone(), node: filler, open: None });
        self.entries.send(Queued { path, node, open }).await.ok();
    }

    /// Sends the next piece of a file. Returns whether rustic wants more of the file.
    pub(super) async fn content(&mut self, piece: Bytes) -> bool {
        let Some(file) = &self.file else { return false };
        if let Some(filler) = self.filler.take_if(|_| file.capacity() == 0) {
            self.entries.send(filler).await.ok();
        }
        file.send(piece).await.is_ok()
    }

    /// Ignores all content up to the next entry. rustic leaves out a file that lacks some.
    pub(super) fn end_file(&mut self) {
        self.file = None;
    }
}

/// rustic's end of a pipe.
pub(super) struct Outlet(Mutex<Option<mpsc::Receiver<Queued>>>);

impl ReadSource for Outlet {
    type Open = Content;
    type Iter = Box<dyn Iterator<Item = RusticResult<Queued>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let mut entries = self.0.lock().take();
        Box::new(std::iter::from_fn(move || entries.as_mut()?.blocking_recv().map(Ok)))
    }
}

/// The content of one file.
pub(super) struct Content {
    pieces: mpsc::Receiver<Bytes>,
    piece: Bytes,
    /// The number of bytes that have not been read yet.
    missing: u64,
}

impl io::Read for Content {
    /// Fills all of the buffer, because rustic shrinks its buffer to the shortest read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let capacity = buffer.len();
        let mut free = buffer;
        while self.missing > 0 && !free.is_empty() {
            if self.piece.is_empty() {
                self.piece = self.pieces.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
            }
            let copied = io::Write::write(&mut free, &self.piece)?;
            self.piece.advance(copied);
            self.missing = self.missing.saturating_sub(copied as u64);
        }
        Ok(capacity - free.len())
    }
}
