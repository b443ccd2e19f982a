//! Reads an output of a command in chunks, which are longer during a transfer.

use std::future::pending;

use bytes::{Bytes, BytesMut};
use knot_protocol::agent::MAX_CHUNK;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The most to read at a time during a transfer, in bytes. Each server on the route then gets more
/// each time it wakes up.
const TRANSFER_CHUNK_SIZE: usize = 256 << 10;
/// Size of the buffers for a transfer, in bytes. Its chunks are sent without a copy. With smaller
/// buffers, the allocator would return memory to the system and request it again all the time.
const TRANSFER_BUFFER_SIZE: usize = 512 << 10;

/// An output, read in chunks until it ends.
pub(super) struct Source<R> {
    stream: Option<R>,
    /// The last chunk that was read.
    chunk: BytesMut,
    /// Whether the chunk before it filled a frame.
    is_transfer: bool,
}

impl<R: AsyncRead + Unpin> Source<R> {
    pub(super) fn new(stream: Option<R>) -> Self {
        Self { stream, chunk: BytesMut::new(), is_transfer: false }
    }

    pub(super) fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns the output, unless it has ended.
    pub(super) fn into_stream(self) -> Option<R> {
        self.stream
    }

    /// Removes the last chunk. A short one is copied, or it would keep the whole buffer in memory.
    pub(super) fn take(&mut self) -> Bytes {
        self.is_transfer = self.chunk.len() >= MAX_CHUNK;
        if self.is_transfer {
            return self.chunk.split().freeze();
        }
        let copy = Bytes::copy_from_slice(&self.chunk);
        self.chunk.clear();
        copy
    }

    /// Reads the next chunk; `false` at the end. Cancel safe.
    pub(super) async fn next(&mut self) -> bool {
        let Some(stream) = &mut self.stream else { return pending().await };
        let (limit, buffer_size) = match self.is_transfer {
            true => (TRANSFER_CHUNK_SIZE, TRANSFER_BUFFER_SIZE),
            false => (MAX_CHUNK, MAX_CHUNK),
        };
        if !self.chunk.try_reclaim(limit) {
            self.chunk = BytesMut::with_capacity(buffer_size);
        }
        let mut space = (&mut *stream).take(limit as u64);
        match space.read_buf(&mut self.chunk).await {
            Ok(n) if n > 0 => return true,
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot read more output"),
        }
        self.stream = None;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_grow_once_one_has_filled_a_frame() {
        let output = b"1234567".repeat(100_000);
        let (mut source, mut chunks) = (Source::new(Some(output.as_slice())), Vec::new());
        while source.next().await {
            chunks.push(source.take());
        }
        let sizes = Vec::from_iter(chunks.iter().map(Bytes::len));
        assert_eq!(sizes[..3], [MAX_CHUNK, TRANSFER_CHUNK_SIZE, TRANSFER_CHUNK_SIZE]);
        assert!(chunks.concat() == output);
    }
}
