//! A cluster's part of an object store: S3, Google Cloud Storage, Azure or a directory.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use knot_core::clock::Timestamp;
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig,
    aws::{AmazonS3Builder, Checksum},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
    path::Path,
    prefix::PrefixStore,
};
use serde::{Deserialize, Serialize};
use url::Url;
use uuid::Uuid;

/// How often a failed request is repeated, and for how long at most.
const RETRIES: (usize, Duration) = (4, Duration::from_secs(30));
/// The default of the option `timeout`: enough for a large object on a slow line.
const REQUEST_TIMEOUT: &str = "2m";
/// The most objects in a listing.
const MAX_LISTED: usize = 5_000_000;

/// A request to the object store has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL names no supported store.
    #[error(
        "invalid backup store `{0}`: expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or an absolute path"
    )]
    Url(String),
    /// The store is a directory that does not exist.
    #[error("cannot use the backup store: the directory {0} does not exist; create or mount it")]
    NoDirectory(String),
    /// The object does not exist.
    #[error("{0} is missing from the backup store")]
    Missing(String),
    /// The name belongs to an object with other content.
    #[error("{0} already exists in the backup store")]
    Exists(String),
    /// An object or a listing exceeds its limit.
    #[error("{0} in the backup store is larger than anything that knot writes")]
    TooLarge(String),
    /// The store has refused the request, or cannot be reached.
    #[error(
        "cannot use the backup store: {0}; check its address, its credentials and its free space"
    )]
    Store(String),
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { path, .. } => Self::Missing(path),
            object_store::Error::AlreadyExists { path, .. } => Self::Exists(path),
            error => Self::Store(error.to_string()),
        }
    }
}

/// The address of an object store. `Debug` omits the options, which may be secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The URL, or the absolute path of a directory.
    pub url: String,
    /// Options such as `endpoint` and `access_key_id`. They override the provider's usual
    /// environment variables.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Location").field("url", &self.url).finish_non_exhaustive()
    }
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// The name within the bucket, such as `claim/ID`.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// When the object was written, by the store's clock.
    pub created: Timestamp,
}

/// The objects of one cluster. Objects are created and deleted, but never overwritten.
#[derive(Clone, Debug)]
pub struct Bucket(Arc<dyn ObjectStore>);

impl Bucket {
    /// Opens the objects of a cluster, without sending a request.
    ///
    /// # Errors
    /// The URL or an option is invalid, or the directory does not exist.
    pub fn open(location: &Location, cluster: Uuid) -> Result<Self, Error> {
        let within = |store: Box<dyn ObjectStore>, prefix: Path| {
            Self::new(Arc::new(PrefixStore::new(store, prefix.join(cluster.to_string()))))
        };
        if location.url.starts_with('/') {
            let directory = LocalFileSystem::new_with_prefix(&location.url);
            let directory =
                directory.map_err(|_| Error::NoDirectory(location.url.clone()))?.with_fsync(true);
            return Ok(within(Box::new(directory), Path::default()));
        }
        // reqwest uses the provider that the process has installed.
        rustls::crypto::ring::default_provider().install_default().ok();
        let invalid = || Error::Url(location.url.clone());
        let url = Url::parse(&location.url).map_err(|_| invalid())?;
        let (max_retries, retry_timeout) = RETRIES;
        let retry = RetryConfig { max_retries, retry_timeout, ..RetryConfig::default() };
        macro_rules! build {
            ($builder:expr) => {{
                let mut builder = $builder.with_url(url.as_str()).with_retry(retry);
                builder = builder.with_config("timeout".parse()?, REQUEST_TIMEOUT);
                for (key, value) in &location.options {
                    builder = builder.with_config(key.parse()?, value);
                }
                Box::new(builder.build()?)
            }};
        }
        let store: Box<dyn ObjectStore> = match url.scheme() {
            // A bucket with object lock requires the checksum.
            "s3" => build!(AmazonS3Builder::from_env().with_checksum_algorithm(Checksum::SHA256)),
            "gs" => build!(GoogleCloudStorageBuilder::from_env()),
            "az" => build!(MicrosoftAzureBuilder::from_env()),
            _ => return Err(invalid()),
        };
        Ok(within(store, Path::from_url_path(url.path()).map_err(|_| invalid())?))
    }

    /// Uses all of a store.
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self(store)
    }

    /// Creates an object. Succeeds if it exists with the same content, as it does after a lost reply.
    ///
    /// # Errors
    /// [`Error::Exists`] if the object has other content.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let path = Path::from(name);
        let put = self.0.put_opts(&path, content.clone().into(), PutMode::Create.into());
        let Err(error) = put.await else { return Ok(()) };
        match self.read(name, content.len() as u64).await {
            Ok(stored) if stored == content => Ok(()),
            Ok(_) | Err(Error::TooLarge(_)) => Err(Error::Exists(name.to_owned())),
            Err(_) => Err(Error::Store(error.to_string())),
        }
    }

    /// Returns the content of an object.
    ///
    /// # Errors
    /// [`Error::Missing`], or [`Error::TooLarge`] if it has more than `limit` bytes.
    pub async fn read(&self, name: &str, limit: u64) -> Result<Bytes, Error> {
        let object = self.0.get(&name.into()).await?;
        if object.meta.size > limit {
            return Err(Error::TooLarge(name.to_owned()));
        }
        Ok(object.bytes().await?)
    }

    /// Returns a part of an object.
    ///
    /// # Errors
    /// [`Error::Missing`], or the store fails.
    pub async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        Ok(self.0.get_range(&name.into(), range).await?)
    }

    /// Returns the size of an object, if it exists.
    ///
    /// # Errors
    /// The store fails.
    pub async fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        match self.0.head(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            head => Ok(Some(head?.size)),
        }
    }

    /// Returns all objects below a directory, sorted by name. The newest ones may be missing.
    ///
    /// # Errors
    /// The store fails.
    pub async fn list(&self, directory: &str) -> Result<Vec<Object>, Error> {
        let object = |meta: ObjectMeta| Object {
            name: meta.location.into(),
            size: meta.size,
            created: Timestamp(meta.last_modified.timestamp_millis()),
        };
        let listing = self.0.list(Some(&directory.into())).take(MAX_LISTED + 1);
        let mut objects: Vec<_> = listing.map_ok(object).try_collect().await?;
        if objects.len() > MAX_LISTED {
            return Err(Error::TooLarge(directory.to_owned()));
        }
        objects.sort();
        Ok(objects)
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// The store fails, or does not allow it.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.0.delete(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => Ok(deleted?),
        }
    }
}
