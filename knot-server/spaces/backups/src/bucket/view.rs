//! Views of a bucket: without some objects, or as it was before an attack.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use knot_core::clock::Timestamp;
use object_store::{GetOptions, ObjectStoreExt as _, path::Path};

use super::{
    Bucket, Error, MAX_LISTED, Object,
    failure::Cause,
    names::Names,
    past::Past,
    versions::{Content, Position, Version, Versions},
};

/// The most pages in a listing of versions. Each has a thousand.
const MAX_PAGES: usize = 500_000;
/// The number of objects that are put back at the same time. Most have at most 16 MiB.
const CONCURRENT_COPIES: usize = 8;
/// The largest object that is put back, in bytes.
const MAX_COPIED: u64 = 1 << 30;

impl Bucket {
    /// Returns the store as it is, with all objects.
    pub(crate) fn whole(&self) -> Self {
        Self { past: None, hidden: Arc::default(), ..self.clone() }
    }

    pub(crate) fn is_view(&self) -> bool {
        self.past.is_some() || !self.hidden.is_empty()
    }

    pub(crate) fn hides(&self, name: &str) -> bool {
        self.hidden.contains(name)
    }

    /// Returns a view that also lacks these objects.
    pub(crate) fn without(self, mut names: Names) -> Self {
        names.add_all(&self.hidden);
        Self { hidden: Arc::new(names), ..self }
    }

    /// Returns the names of the objects that this view lacks on purpose.
    pub(crate) fn left_out(&self) -> Names {
        let mut names = Names::clone(&self.hidden);
        self.past.iter().for_each(|past| names.add_all(&past.later));
        names
    }

    /// Returns a view of the store just before a time, by the store's clock. If the store keeps
    /// versions, the view has the objects that were overwritten or deleted since.
    ///
    /// Of the later objects that are deleted again, [`Self::left_out`] has those that `matter`.
    pub(crate) async fn before(
        self,
        time: Timestamp,
        matter: fn(&str) -> bool,
    ) -> Result<Self, Error> {
        let mut past = Past::new(time, matter);
        let has_versions = match &self.versions {
            Some(versions) => self.list_versions(versions, &mut past).await?,
            None => false,
        };
        if !has_versions {
            let version = |Object { name, size, created }| {
                let content = Some(Content { size, ..Content::default() });
                Version { name, id: String::new(), created, is_latest: true, content }
            };
            past.add(self.whole().list("").await?.into_iter().map(version).collect(), true);
        }
        Ok(Self { past: Some(Arc::new(past)), ..self })
    }

    /// Returns `false` if the store cannot list versions, or does not allow it.
    async fn list_versions(&self, versions: &Versions, past: &mut Past) -> Result<bool, Error> {
        let (client, mut position) = (versions.client()?, Position::default());
        for number in 0..MAX_PAGES {
            let page = match self.patience.retry(|| versions.page(&client, &position)).await {
                Err(why)
                    if number == 0 && matches!(why.cause, Cause::Denied | Cause::Unsupported) =>
                {
                    tracing::warn!(
                        %why,
                        "cannot list versions, so overwritten and deleted objects stay missing: allow \
                         s3:ListBucketVersions and s3:GetObjectVersion"
                    );
                    return Ok(false);
                }
                page => page?,
            };
            past.add(page.versions, page.next.is_none());
            match page.next {
                _ if past.objects.len().max(past.later.len()) > MAX_LISTED => break,
                Some(next) if next == position => break,
                Some(next) => position = next,
                None => return Ok(true),
            }
        }
        Err(Error::TooLarge("the list of versions".to_owned()))
    }

    /// Returns the options that read the version of an object which this view has.
    pub(super) fn select(&self, name: &str) -> Result<GetOptions, Error> {
        let version = match &self.past {
            _ if self.hides(name) => None,
            Some(past) => past.objects.get(name).map(|earlier| earlier.version.clone()),
            None => Some(None),
        };
        let version = version.ok_or_else(|| Error::Missing(name.to_owned()))?;
        Ok(GetOptions { version, ..GetOptions::default() })
    }

    /// Lists a directory, if this is a view of an earlier time.
    pub(super) fn list_past(&self, directory: &str) -> Option<Vec<Object>> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let from = self.past.as_ref()?.objects.range(prefix.clone()..);
        let within = from.take_while(|(name, _)| name.starts_with(&prefix));
        let objects = within.map(|(name, earlier)| Object {
            name: name.clone(),
            size: earlier.size,
            created: earlier.created,
        });
        Some(objects.collect())
    }

    /// Makes this view's version of each `wanted` object the current one again. `progress` receives
    /// the number of objects that are done, and the total.
    pub(crate) async fn put_back(
        &self,
        wanted: fn(&str) -> bool,
        progress: &mut dyn FnMut(usize, usize),
    ) -> Result<(), Error> {
        let all = self.past.iter().flat_map(|past| &past.objects);
        let changed = all.filter(|(name, earlier)| earlier.version.is_some() && wanted(name));
        let mut names: Vec<_> = changed.map(|(name, _)| name.clone()).collect();
        names.retain(|name| !self.hides(name));
        let (total, mut done) = (names.len(), 0);
        let copies = stream::iter(names).map(|name| self.put_one_back(name));
        let mut copies = copies.buffer_unordered(CONCURRENT_COPIES);
        while let Some(copied) = copies.next().await {
            copied?;
            done += 1;
            progress(done, total);
        }
        Ok(())
    }

    async fn put_one_back(&self, name: String) -> Result<(), Error> {
        let content = match self.read(&name, MAX_COPIED).await {
            // A lifecycle rule may have removed the version since the listing.
            Err(error @ (Error::Missing(_) | Error::TooLarge(_))) => {
                tracing::warn!(%error, "an object of the backups was not put back");
                return Ok(());
            }
            content => content?,
        };
        let (path, content) = (&Path::from(name.as_str()), &content);
        let put = self
            .patience
            .retry(|| async move { Ok(self.store.put(path, Bytes::clone(content).into()).await?) });
        match put.await {
            // A policy may allow only conditional writes, which suffice for a deleted object.
            Err(failure) if failure.cause == Cause::Denied => {
                self.create(&name, content.clone()).await.map_err(|_| failure.into())
            }
            put => Ok(put.map(drop)?),
        }
    }
}
