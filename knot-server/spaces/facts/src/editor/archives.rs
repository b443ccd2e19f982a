//! The archives of the editor on this server's disk. Each is named after its checksum.
//!
//! Backups leave them out. A server fetches a missing one from the others.

use std::{
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::stream;
use knot_core::with_causes;
use knot_engine::http_client;
use knot_input::outbound;
use sha2::{Digest as _, Sha256};
use tokio::{
    fs::{self, File},
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    task::spawn_blocking,
    time::timeout,
};
use tokio_util::io::StreamReader;
use uuid::Uuid;

use super::inspect::{Contents, inspect};

/// Maximum size of an archive, in bytes.
pub const MAX_SIZE: u64 = 512 << 20;
/// How long a source may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a transfer may take in all. A file that no release names stays as long, because it may be about to get one.
const TRANSFER_LIMIT: Duration = Duration::from_secs(1_800);

/// An archive could not be stored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Its source has failed.
    #[error("the archive did not arrive: {0}")]
    Source(String),
    /// It is larger than [`MAX_SIZE`].
    #[error("the archive is too large: expected at most {} MiB", MAX_SIZE >> 20)]
    TooLarge,
    /// It has this checksum, and not the expected one.
    #[error(
        "the archive has another SHA-256 checksum, {0}: check that both belong to the same release"
    )]
    Checksum(String),
    /// It has something else than the editor.
    #[error(
        "this is not a standalone release of code-server: {0}; expected a file such as code-server-VERSION-linux-amd64.tar.gz"
    )]
    Content(String),
    /// This server's disk has failed.
    #[error("cannot store the archive on this server: {0}")]
    Disk(#[from] io::Error),
}

/// The directory with the archives. Clones share it.
#[derive(Clone, Debug)]
pub struct Archives {
    directory: Arc<Path>,
    /// The sum of the sizes of all [`Partial`] files.
    arriving: Arc<AtomicU64>,
}

/// A file that is removed on drop, unless it was renamed.
struct Partial {
    path: PathBuf,
    size: u64,
    arriving: Arc<AtomicU64>,
}

impl Drop for Partial {
    fn drop(&mut self) {
        self.arriving.fetch_sub(self.size, Ordering::Relaxed);
        crate::disk::blocking(|| std::fs::remove_file(&self.path)).ok();
    }
}

impl Archives {
    /// Uses the archives in a directory.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory: directory.into(), arriving: Arc::default() }
    }

    /// Returns how many bytes the transfers that are under way have brought.
    pub fn arriving_bytes(&self) -> u64 {
        self.arriving.load(Ordering::Relaxed)
    }

    /// Returns the place of the archive with a valid checksum.
    pub fn path(&self, checksum: &str) -> PathBuf {
        self.directory.join(format!("{checksum}.tar.gz"))
    }

    /// Returns whether this server has the archive.
    pub fn has(&self, checksum: &str) -> bool {
        self.path(checksum).exists()
    }

    /// Stores an archive, and returns its checksum and its contents.
    ///
    /// # Errors
    /// It is not complete, not the `expected` one, or not a release of the editor.
    pub async fn store(
        &self,
        source: impl AsyncRead,
        expected: Option<&str>,
    ) -> Result<(String, Contents), Error> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory).await?;
        let path = self.directory.join(format!("{}.part", Uuid::new_v4().simple()));
        let mut partial = Partial { path, size: 0, arriving: Arc::clone(&self.arriving) };
        let late =
            |_| Error::Source(format!("it took more than {} min", TRANSFER_LIMIT.as_secs() / 60));
        let (file, checksum) =
            timeout(TRANSFER_LIMIT, write(source, &mut partial)).await.map_err(late)??;
        if expected.is_some_and(|expected| expected != checksum) {
            return Err(Error::Checksum(checksum));
        }
        let path = partial.path.clone();
        let inspection = spawn_blocking(move || inspect(std::fs::File::open(path)?));
        file.sync_all().await?;
        let contents = inspection.await.map_err(io::Error::from)?;
        let contents = contents.map_err(|error| Error::Content(error.to_string()))?;
        fs::rename(&partial.path, self.path(&checksum)).await?;
        Ok((checksum, contents))
    }

    /// Like [`Archives::store`], from a web server.
    ///
    /// # Errors
    /// As there, and if the download fails.
    pub async fn download(&self, url: &str, expected: &str) -> Result<(String, Contents), Error> {
        let failed = |error: reqwest::Error| {
            let advice = http_client::advice(&outbound::current(), &error);
            Error::Source(http_client::with_advice(with_causes(&error.without_url()), advice))
        };
        let response = http_client::builder(outbound::current(), url)
            .read_timeout(READ_TIMEOUT)
            .connect_timeout(READ_TIMEOUT)
            .build()
            .map_err(failed)?
            .get(url)
            .send();
        let response =
            response.await.and_then(reqwest::Response::error_for_status).map_err(failed)?;
        if response.content_length().is_some_and(|size| size > MAX_SIZE) {
            return Err(Error::TooLarge);
        }
        let chunks = stream::try_unfold(response, |mut response| async move {
            let chunk = response.chunk().await.map_err(io::Error::other)?;
            Ok::<_, io::Error>(chunk.map(|chunk| (chunk, response)))
        });
        self.store(StreamReader::new(chunks), Some(expected)).await
    }

    /// Removes the files of earlier releases.
    pub async fn keep_only(&self, checksums: &[String]) {
        let Ok(mut files) = fs::read_dir(&self.directory).await else { return };
        while let Ok(Some(file)) = files.next_entry().await {
            let age =
                file.metadata().await.ok().and_then(|file| file.modified().ok()?.elapsed().ok());
            if age > Some(TRANSFER_LIMIT)
                && checksums.iter().all(|checksum| self.path(checksum) != file.path())
            {
                fs::remove_file(file.path()).await.ok();
            }
        }
    }
}

/// Writes a new file, and returns it with its checksum. It may not be on the disk yet.
async fn write(source: impl AsyncRead, partial: &mut Partial) -> Result<(File, String), Error> {
    let mut file =
        File::options().write(true).create_new(true).mode(0o600).open(&partial.path).await?;
    let (mut source, mut hash) = (pin!(source), Sha256::new());
    let mut buffer = Vec::with_capacity(256 << 10);
    loop {
        buffer.clear();
        let read =
            timeout(READ_TIMEOUT, source.read_buf(&mut buffer)).await.map_err(io::Error::from);
        if read.flatten().map_err(|error| Error::Source(with_causes(&error)))? == 0 {
            file.flush().await?;
            return Ok((file, hex::encode(hash.finalize())));
        }
        partial.size += buffer.len() as u64;
        partial.arriving.fetch_add(buffer.len() as u64, Ordering::Relaxed);
        if partial.size > MAX_SIZE {
            return Err(Error::TooLarge);
        }
        hash.update(&buffer);
        file.write_all(&buffer).await?;
    }
}
