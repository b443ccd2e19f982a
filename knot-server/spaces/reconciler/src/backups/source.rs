//! The open files of a space as the source of a snapshot.

mod pause;

use futures_util::{
    StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_backups::volumes::Source;
use knot_core::{
    agent::files::{Item, Kind, Stamp},
    model::{BackupProgress, Tree},
};
use knot_facts::failure::Failure;
use parking_lot::Mutex;
use tokio_util::sync::DropGuard;

use self::pause::Paused;
use super::listing::{Listing, Listings};
use crate::files::{Files, Reader};

/// Files whose reading counts as progress, and leaves listings.
pub(super) struct Counted<'a> {
    pub(super) files: &'a Files,
    pub(super) progress: &'a Mutex<BackupProgress>,
    pub(super) listings: &'a Mutex<Listings>,
    /// Whether services resume early if the repository is slow.
    pub(super) spares_services: bool,
}

type Items = BoxStream<'static, Result<Item, Failure>>;

impl Counted<'_> {
    /// Reads a tree while the services that write to it are paused.
    async fn items(&self, tree: Tree, known: Vec<Stamp>) -> Result<Items, Failure> {
        let pause = self.files.freeze(&tree).await?;
        let reader = self.files.read(&tree, &known).await?;
        if self.spares_services && self.files.is_open_to_services(&tree) {
            let next = |mut paused: Paused| async move {
                let item = paused.next().await?;
                Ok::<_, Failure>(item.map(|item| (item, paused)))
            };
            return Ok(stream::try_unfold(Paused::new(reader, pause), next).boxed());
        }
        let next = |(mut reader, pause): (Reader, DropGuard)| async move {
            let item = reader.next().await?;
            Ok::<_, Failure>(item.map(|item| (item, (reader, pause))))
        };
        Ok(stream::try_unfold((reader, pause), next).boxed())
    }
}

impl Source for Counted<'_> {
    fn trees(&self) -> Vec<Tree> {
        self.files.trees()
    }

    fn read(&self, tree: Tree, known: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        self.listings.lock().insert(tree.clone(), Listing::default());
        let listed = tree.clone();
        let list = move |item: &Item| {
            if let Some(listing) = self.listings.lock().get_mut(&listed) {
                listing.add(item);
            }
        };
        let count = |item: &Item| match item {
            Item::Entry(entry) | Item::Unchanged(entry) if entry.kind != Kind::Directory => {
                self.progress.lock().files += 1;
            }
            Item::Data(data) => self.progress.lock().bytes += data.len() as u64,
            _ => {}
        };
        let items = self.items(tree, known).try_flatten_stream().inspect_ok(count).inspect_ok(list);
        items.map_err(|Failure(why)| why).boxed()
    }
}
