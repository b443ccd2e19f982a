//! rustic's blocking access to a directory of the bucket.

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::bucket::{self, Bucket, Object};

/// Maximum size of an object that is read completely, in bytes.
const MAX_OBJECT_SIZE: u64 = 1 << 30;

/// The objects of one repository.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) bucket: Bucket,
    pub(super) directory: String,
    pub(super) runtime: Handle,
    /// Fails all requests, which is the only way to end rustic's threads early.
    pub(super) cancel: CancellationToken,
    /// The last snapshot that rustic has saved. It saves one even if reading failed, so snapshots
    /// reach the store only when they are committed.
    pub(super) draft: Mutex<Option<(Id, Bytes)>>,
}

impl Backend {
    /// Returns the name of an object in restic's layout.
    pub(super) fn name(&self, kind: FileType, id: &Id) -> String {
        let (directory, id) = (&self.directory, id.to_hex().to_string());
        match kind {
            FileType::Config => format!("{directory}/config"),
            FileType::Pack => format!("{directory}/data/{id:.2}/{id}"),
            _ => format!("{directory}/{}/{id}", kind.dirname()),
        }
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, bucket::Error>>) -> RusticResult<T> {
        let reply = self.runtime.block_on(self.cancel.run_until_cancelled(request));
        let reply = reply.ok_or_else(|| RusticError::new(ErrorKind::Backend, "cancelled"))?;
        reply.map_err(|error| RusticError::with_source(ErrorKind::Backend, "request failed", error))
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.directory.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            let id = Id::default();
            let size = self.wait(self.bucket.size(&self.name(kind, &id)))?;
            return Ok(Vec::from_iter(size.and_then(|size| Some((id, size.try_into().ok()?)))));
        }
        let parse = |Object { name, size, .. }| {
            Some((name.rsplit('/').next()?.parse().ok()?, size.try_into().ok()?))
        };
        let directory = format!("{}/{}", self.directory, kind.dirname());
        Ok(self.wait(self.bucket.list(&directory))?.into_iter().filter_map(parse).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let draft = self.draft.lock().clone();
        match draft {
            Some((draft, content)) if draft == *id => Ok(content),
            _ => self.wait(self.bucket.read(&self.name(kind, id), MAX_OBJECT_SIZE)),
        }
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let start = u64::from(offset);
        self.wait(self.bucket.read_range(&self.name(kind, id), start..start + u64::from(length)))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.name(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        let content = Bytes::from(content.into_vec().concat());
        if kind == FileType::Snapshot {
            *self.draft.lock() = Some((*id, content));
            return Ok(());
        }
        self.wait(self.bucket.create(&self.name(kind, id), content))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.wait(self.bucket.delete(&self.name(kind, id)))
    }
}
