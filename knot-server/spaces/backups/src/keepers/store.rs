//! A repository on a keeper as an object store, with the requests that a [`Bucket`] sends.

use std::{
    fmt,
    future::ready,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_core::{clock::Timestamp, secrets::Keyring};
use object_store::{
    Attributes, CopyOptions, Error, Extensions, GetOptions, GetRange, GetResult, GetResultPayload,
    ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, Result, path::Path,
};

use super::{
    client::Client,
    error::Fault,
    messages::{Listed, Operation},
    names::Part,
    settings::passwords,
};
use crate::{
    bucket::{Bucket, Explained, Location},
    settings::{self, Destination},
};

/// Returns a destination that has only the repository of `client`.
pub(crate) fn destination(
    keyring: &Keyring,
    client: Client,
) -> Result<Destination, settings::Error> {
    let bucket = Bucket::new(Arc::new(Store(client)));
    Ok(Destination { location: Location::default(), bucket, volume_keys: passwords(keyring)? })
}

#[derive(Clone)]
struct Store(Client);

impl Store {
    fn prefix(&self) -> String {
        format!("volumes/{}/", self.0.repository)
    }

    /// Returns a path as it is inside the repository.
    fn inner(&self, location: &Path) -> Result<String> {
        let path = location.to_string().strip_prefix(&self.prefix()).map(str::to_owned);
        path.ok_or_else(|| self.error(location, &Fault::Invalid))
    }

    fn error(&self, location: &Path, fault: &Fault) -> Error {
        let source = Box::new(Explained {
            why: format!("{self} {fault}"),
            remedy: fault.remedy(),
            is_unreachable: *fault == Fault::Unreachable,
        });
        match fault {
            Fault::Missing => Error::NotFound { path: location.to_string(), source },
            Fault::Exists => Error::AlreadyExists { path: location.to_string(), source },
            _ => Error::Generic { store: "keeper", source },
        }
    }

    fn unsupported(&self, operation: &str) -> Error {
        Error::NotImplemented { operation: operation.to_owned(), implementer: self.to_string() }
    }

    async fn delete_one(self, location: Path) -> Result<Path> {
        let operation = Operation::Delete { path: self.inner(&location)? };
        self.0.send(operation, &[]).await.map_err(|fault| self.error(&location, &fault))?;
        Ok(location)
    }

    async fn list_all(self, location: Path) -> Result<BoxStream<'static, Result<ObjectMeta>>> {
        let operation = Operation::List { directory: self.inner(&location)? };
        let all: Vec<Listed> =
            self.0.query(operation).await.map_err(|fault| self.error(&location, &fault))?;
        let prefix = self.prefix();
        let entry = move |Listed { path, size, created }: Listed| -> Result<ObjectMeta> {
            Ok(meta(format!("{prefix}{path}").into(), size, created))
        };
        Ok(stream::iter(all).map(entry).boxed())
    }
}

fn meta(location: Path, size: u64, created: Timestamp) -> ObjectMeta {
    let seconds = u32::try_from(created.0 / 1_000).unwrap_or(u32::MAX);
    let last_modified = (UNIX_EPOCH + Duration::from_secs(seconds.into())).into();
    ObjectMeta { location, last_modified, size, e_tag: None, version: None }
}

#[async_trait]
impl ObjectStore for Store {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        if !matches!(options.mode, PutMode::Create) {
            return Err(self.unsupported("overwriting"));
        }
        let (path, content) = (self.inner(location)?, Bytes::from(payload));
        let (part, length) = (Part::of_object(&path), content.len() as u64);
        let send = self.0.send(Operation::Create { path, length }, &content);
        let stored = match &self.0.allowance {
            Some(allowance) => allowance.spend(part, length, send).await,
            None => send.await.map(drop),
        };
        stored.map_err(|fault| self.error(location, &fault))?;
        Ok(PutResult { e_tag: None, version: None, extensions: Extensions::default() })
    }

    /// The result has no time. For a range, its size is the end of that range.
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let range = match options.range {
            None => None,
            Some(GetRange::Bounded(range)) => Some(range),
            Some(_) => return Err(self.unsupported("open ranges")),
        };
        let (path, start) = (self.inner(location)?, range.as_ref().map_or(0, |range| range.start));
        let reply = if options.head {
            self.0.query::<u64>(Operation::Size { path }).await.map(|size| (size, Bytes::new()))
        } else {
            let content = self.0.send(Operation::Read { path, range }, &[]).await;
            content.map(|content| (start + content.len() as u64, content))
        };
        let (size, content) = reply.map_err(|fault| self.error(location, &fault))?;
        Ok(GetResult {
            range: start..start + content.len() as u64,
            payload: GetResultPayload::Stream(stream::once(ready(Ok(content))).boxed()),
            meta: meta(location.clone(), size, Timestamp(0)),
            attributes: Attributes::default(),
            extensions: Extensions::default(),
        })
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        locations.and_then(move |location| store.clone().delete_one(location)).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        stream::once(self.clone().list_all(prefix.cloned().unwrap_or_default()))
            .try_flatten()
            .boxed()
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(self.unsupported("uploads in parts"))
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(self.unsupported("listing directories"))
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(self.unsupported("copying"))
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the keeper {}", self.0.keeper_name)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
