//! A list of values that moves from memory to the home's disk as it grows.
//!
//! Its file has no name. So no space can reach it, and it ends with the server at the latest.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Buf as _, Bytes};
use knot_core::wire;
use serde::{Serialize, de::DeserializeOwned};
use tokio::task::spawn_blocking;

/// The number of bytes that stay in memory. So small captures also work on a full disk.
const IN_MEMORY: usize = 2 << 20;
/// The number of bytes that a cursor reads at once.
const BLOCK: usize = 128 << 10;
/// No spool takes these last free bytes of a disk, or the last tenth of a smaller one.
const RESERVE: u64 = 512 << 20;
/// Each value follows its length, in this number of bytes.
const HEAD: usize = size_of::<u64>();

pub(super) struct Spool {
    directory: PathBuf,
    file: Option<Arc<File>>,
    /// The length of the file. No value is partly in it.
    flushed: u64,
    tail: Vec<u8>,
}

impl Spool {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), file: None, flushed: 0, tail: Vec::new() }
    }

    /// Returns an empty spool on the same disk.
    pub(super) fn another(&self) -> Self {
        Self::new(&self.directory)
    }

    /// Returns the offset of the next value.
    pub(super) fn len(&self) -> u64 {
        self.flushed + self.tail.len() as u64
    }

    pub(super) async fn push(&mut self, value: &(impl Serialize + Sync)) -> io::Result<()> {
        let encoded = wire::encode(value).map_err(io::Error::other)?;
        self.tail.extend_from_slice(&(encoded.len() as u64).to_be_bytes());
        self.tail.extend_from_slice(&encoded);
        if self.tail.len() < IN_MEMORY {
            return Ok(());
        }
        let (directory, file, offset) = (self.directory.clone(), self.file.clone(), self.flushed);
        // A copy, so that a dropped call leaves the spool intact.
        let tail = self.tail.clone();
        self.file = Some(spawn_blocking(move || write(&directory, file, offset, &tail)).await??);
        self.flushed = self.len();
        self.tail.clear();
        Ok(())
    }

    pub(super) fn cursor(&self) -> Cursor<'_> {
        Cursor { spool: self, offset: 0, ahead: Bytes::new() }
    }

    /// Returns at most `most` bytes from an offset.
    async fn read(&self, offset: u64, most: usize) -> io::Result<Bytes> {
        let Some(file) = self.file.clone().filter(|_| offset < self.flushed) else {
            let rest = self.tail.get((offset - self.flushed) as usize..).unwrap_or_default();
            return Ok(Bytes::copy_from_slice(rest.get(..most).unwrap_or(rest)));
        };
        let mut block = vec![0; (self.flushed - offset).min(most as u64) as usize];
        spawn_blocking(move || file.read_exact_at(&mut block, offset).map(|()| block.into()))
            .await?
    }
}

/// Adds to the file, which takes at most half of the room above the [`RESERVE`].
fn write(
    directory: &Path,
    file: Option<Arc<File>>,
    offset: u64,
    bytes: &[u8],
) -> io::Result<Arc<File>> {
    let file = file.map_or_else(|| tempfile::tempfile_in(directory).map(Arc::new), Ok)?;
    let disk = rustix::fs::fstatvfs(&file)?;
    let [free, total] =
        [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    if free.saturating_sub(RESERVE.min(total / 10)) < offset + bytes.len() as u64 {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "its disk is almost full"));
    }
    file.write_all_at(bytes, offset)?;
    Ok(file)
}

/// A position in a spool.
pub(super) struct Cursor<'a> {
    spool: &'a Spool,
    offset: u64,
    /// The bytes from that offset that are in memory.
    ahead: Bytes,
}

impl Cursor<'_> {
    /// Continues at the offset of a value.
    pub(super) fn seek(&mut self, offset: u64) {
        let skipped = offset.checked_sub(self.offset).and_then(|far| usize::try_from(far).ok());
        self.ahead.advance(skipped.unwrap_or(usize::MAX).min(self.ahead.len()));
        self.offset = offset;
    }

    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        if self.offset == self.spool.len() {
            return Ok(None);
        }
        let length = self.take(HEAD).await?.get_u64();
        let encoded = self.take(length as usize).await?;
        wire::decode(&encoded).map(Some).map_err(io::Error::other)
    }

    async fn take(&mut self, length: usize) -> io::Result<Bytes> {
        if self.ahead.len() < length {
            self.ahead = self.spool.read(self.offset, length.max(BLOCK)).await?;
        }
        if self.ahead.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.offset += length as u64;
        Ok(self.ahead.split_to(length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn values_return_from_memory_and_from_a_file_without_a_name() {
        let directory = tempfile::tempdir().unwrap();
        let (mut spool, mut offsets) = (Spool::new(directory.path()), Vec::new());
        let value = |n: usize| Bytes::from(vec![n as u8; n * 3_001]);
        for n in 0..60 {
            offsets.push(spool.len());
            spool.push(&value(n)).await.unwrap();
        }
        assert!(spool.flushed > 0 && !spool.tail.is_empty());
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
        let mut cursor = spool.cursor();
        for n in (0..60).chain([3, 5, 1, 40, 59]) {
            cursor.seek(offsets[n]);
            assert_eq!(cursor.next().await.unwrap(), Some(value(n)));
        }
        assert_eq!(cursor.next::<Bytes>().await.unwrap(), None);
    }
}
