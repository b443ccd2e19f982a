//! The open files of a space as the source of a snapshot.

use futures_util::{
    StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use knot_backups::volumes::Source;
use knot_core::{
    agent::files::{Item, Kind, Stamp},
    model::{BackupProgress, Tree},
};
use parking_lot::Mutex;
use tokio_util::sync::DropGuard;

use super::listing::{Listing, Listings};
use crate::{
    failure::Failure,
    files::{Files, Reader},
};

/// Files whose reading counts as progress, and leaves listings.
pub(super) struct Counted<'a> {
    pub(super) files: &'a Files,
    pub(super) progress: &'a Mutex<BackupProgress>,
    pub(super) listings: &'a Mutex<Listings>,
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
        let next = |(mut reader, frozen): (Reader, Option<DropGuard>)| async {
            let item = reader.next().await?;
            let frozen = frozen.filter(|_| item != Some(Item::End));
            Ok(item.map(|item| (item, (reader, frozen))))
        };
        let items = async move {
            let frozen = Some(self.files.freeze(&tree).await?);
            Ok(stream::try_unfold((self.files.read(&tree, &known).await?, frozen), next))
        };
        let count = |item: &Item| match item {
            Item::Entry(entry) | Item::Unchanged(entry) if entry.kind != Kind::Directory => {
                self.progress.lock().files += 1;
            }
            Item::Data(data) => self.progress.lock().bytes += data.len() as u64,
            _ => {}
        };
        let items = items.try_flatten_stream().inspect_ok(count).inspect_ok(list);
        items.map_err(|Failure(why)| why).boxed()
    }
}
