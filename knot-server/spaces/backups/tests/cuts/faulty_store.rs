//! An object store in memory that refuses writes, loses replies, and lists objects late.

use std::{collections::BTreeSet, fmt};

use futures_util::{StreamExt as _, TryStreamExt as _, future, stream::BoxStream};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    memory::InMemory, path::Path,
};
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Fault {
    #[default]
    None,
    Full,
    /// Writes take effect, but every request seems to fail.
    LosesReplies,
    /// New objects never appear in a listing.
    ListsLate,
    /// Reads get the reply of an S3 server that throttles.
    Throttles,
}

#[derive(Debug, Default)]
pub(crate) struct FaultyStore {
    pub(crate) fault: Mutex<Fault>,
    objects: InMemory,
    unlisted: Mutex<BTreeSet<Path>>,
}

impl FaultyStore {
    fn fail_if(&self, fault: Fault) -> Result<()> {
        let status = if fault == Fault::Throttles { "status code: 503 " } else { "" };
        let error = Error::Generic { store: "test", source: format!("{status}{fault:?}").into() };
        if *self.fault.lock() == fault { Err(error) } else { Ok(()) }
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        at: &Path,
        bytes: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        assert_eq!(options.mode, PutMode::Create, "nothing may be overwritten");
        self.fail_if(Fault::Full)?;
        if *self.fault.lock() == Fault::ListsLate {
            self.unlisted.lock().insert(at.clone());
        }
        let reply = self.objects.put_opts(at, bytes, options).await;
        self.fail_if(Fault::LosesReplies).and(reply)
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> Result<GetResult> {
        self.fail_if(Fault::LosesReplies).and(self.fail_if(Fault::Throttles))?;
        self.objects.get_opts(at, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let unlisted = self.unlisted.lock().clone();
        let all = self.objects.list(prefix);
        all.try_filter(move |one| future::ready(!unlisted.contains(&one.location))).boxed()
    }

    fn delete_stream(
        &self,
        all: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(all)
    }

    async fn put_multipart_opts(
        &self,
        at: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(at, options).await
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}
