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

use crate::{
    failure::Failure,
    files::{Files, Reader},
};

/// Files whose reading counts as progress.
pub(super) struct Counted<'a> {
    pub(super) files: &'a Files,
    pub(super) progress: &'a Mutex<BackupProgress>,
}

impl Source for Counted<'_> {
    fn trees(&self) -> Vec<Tree> {
        self.files.trees()
    }

    fn read(&self, tree: Tree, known: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        let next =
            |mut reader: Reader| async { Ok(reader.next().await?.map(|item| (item, reader))) };
        let items =
            async move { Ok(stream::try_unfold(self.files.read(&tree, &known).await?, next)) };
        let count = |item: &Item| match item {
            Item::Entry(entry) | Item::Unchanged(entry) if entry.kind != Kind::Directory => {
                self.progress.lock().files += 1;
            }
            Item::Data(data) => self.progress.lock().bytes += data.len() as u64,
            _ => {}
        };
        items.try_flatten_stream().inspect_ok(count).map_err(|Failure(why)| why).boxed()
    }
}
