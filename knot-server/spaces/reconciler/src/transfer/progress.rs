//! The progress of one transfer, in this server's record of the space.

use std::{convert::Infallible, time::Duration};

use knot_core::{
    agent::files::{Item, Problem},
    clock::Timestamp,
    id::Id,
    model::{Incoming, Placement, Space, Stage, Tree},
    replica::EditError,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{record, status};
use crate::{
    context::Context,
    failure::Failure,
    files::{self, Files, Storage, shorten},
};

/// How often to publish the number of bytes while it changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often to publish the record in any case. The home ends a move whose target is silent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// A transfer into the volumes that are named after one placement.
pub(super) struct Transfer<'a> {
    pub(super) context: &'a Context,
    pub(super) space: Id<Space>,
    pub(super) placement: Placement,
    incoming: Mutex<Incoming>,
}

impl<'a> Transfer<'a> {
    /// Begins a transfer. It takes over the volumes of an interrupted one.
    pub(super) fn new(context: &'a Context, space: Id<Space>, placement: Placement) -> Self {
        let Incoming { platform, trees, .. } =
            status(context, space).files.incoming(placement).cloned().unwrap_or_default();
        let incoming = Mutex::new(Incoming { placement, platform, trees, ..Incoming::default() });
        Self { context, space, placement, incoming }
    }

    /// Records the volumes for these trees, then creates and opens them.
    pub(super) async fn open(&self, trees: &[Tree]) -> Result<Files, Failure> {
        let storage = Storage::of(self.context, self.space).await?;
        self.incoming.lock().platform.clone_from(&storage.template.platform);
        self.incoming.lock().trees = trees.iter().cloned().collect();
        self.publish().await?;
        self.context.helpers.interrupt(self.space).await;
        self.context.helpers.remove_unused(&*storage.driver).await;
        files::open_incoming(&storage, self.placement, trees).await
    }

    pub(super) fn count(&self, item: &Item) {
        if let Item::Data(data) = item {
            self.incoming.lock().bytes += data.len() as u64;
        }
    }

    /// Notes the files whose metadata could not be set.
    pub(super) fn note(&self, tree: &Tree, inexact: Vec<Problem>) {
        for problem in inexact {
            let file = shorten(&format!("{tree}{problem}"));
            tracing::warn!(space = %self.space, file, "metadata of a file not set");
            self.incoming.lock().inexact.get_or_insert(file);
        }
    }

    pub(super) async fn set_stage(&self, stage: Stage) -> Result<(), EditError> {
        tracing::info!(space = %self.space, ?stage, "transfer of files");
        self.incoming.lock().stage = stage;
        self.publish().await
    }

    /// Publishes the progress while `work` runs.
    pub(super) async fn report<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            done = work => done,
            never = self.keep_publishing() => match never {},
        }
    }

    async fn keep_publishing(&self) -> Infallible {
        let (mut published, mut at) = (0, Instant::now());
        loop {
            sleep(REPORT_INTERVAL).await;
            let bytes = self.incoming.lock().bytes;
            if (bytes != published || at.elapsed() >= HEARTBEAT_INTERVAL)
                && self.publish().await.is_ok()
            {
                (published, at) = (bytes, Instant::now());
            }
        }
    }

    async fn publish(&self) -> Result<(), EditError> {
        let incoming = Incoming { updated: Timestamp::now(), ..self.incoming.lock().clone() };
        record(self.context, self.space, incoming).await
    }
}
