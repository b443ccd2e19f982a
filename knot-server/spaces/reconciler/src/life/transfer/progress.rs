//! The progress of one transfer, in this server's record of the space.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use knot_core::{
    agent::files::{Item, Problem},
    clock::Timestamp,
    id::Id,
    model::{Placement, Space, Tree},
    replica::EditError,
};
use knot_facts::{
    failure::Failure,
    setbacks::{self, Setback},
};
use knot_records::{Incoming, Stage};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::attached;
use crate::{
    context::{Context, attempt::AttemptError},
    files::{self, Files, Items, Sent, Storage, Writer, shorten},
    record::{self, FilesEvent},
};

/// How often to publish the number of bytes while it changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often to publish the record in any case. The home ends a move whose target is silent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How often arriving files end a setback. A transfer that fails more often probably fails at the same file.
const MAX_RESUMPTIONS: u32 = 3;

/// A transfer into the volumes that are named after one placement.
pub(super) struct Transfer<'a> {
    pub(super) context: &'a Context,
    pub(super) space: Id<Space>,
    pub(super) placement: Placement,
    incoming: Mutex<Incoming>,
    setback: Setback,
    /// The number of setbacks that arriving files have ended.
    resumptions: AtomicU32,
    /// The tree that gets the files, if there is only one and its source may have another name.
    pub(super) only_target: Option<Tree>,
}

impl<'a> Transfer<'a> {
    /// Begins a transfer. It takes over the volumes of an interrupted one.
    pub(super) fn new(context: &'a Context, space: Id<Space>, placement: Placement) -> Self {
        let Incoming { platform, trees, .. } =
            record::read(context, space).files.incoming(placement).cloned().unwrap_or_default();
        let incoming = Mutex::new(Incoming { placement, platform, trees, ..Incoming::default() });
        let setback = setbacks::channel(&context.replica, space);
        Self {
            context,
            space,
            placement,
            incoming,
            setback,
            resumptions: AtomicU32::new(0),
            only_target: None,
        }
    }

    /// Lets a transfer of one tree fill this one.
    pub(super) fn only_into(self, target: Tree) -> Self {
        Self { only_target: Some(target), ..self }
    }

    /// Shows users why an attempt has failed, until files arrive again.
    pub(super) fn retry_after(&self, why: &str) {
        self.setback.send_replace(Some(format!("retrying the transfer of its files: {why}")));
    }

    /// Withdraws the cause of the last failure.
    pub(super) fn end_setback(&self) {
        self.setback.send_replace(None);
    }

    /// Records the volumes for these trees, then creates and opens them. The trees may be those of
    /// [another space](attached).
    pub(super) async fn open(&self, trees: &[Tree]) -> Result<Files, AttemptError> {
        let storage = Storage::of(self.context, self.space).await?;
        let (platform, mut pairs) = (&storage.template.platform, Vec::new());
        for tree in trees {
            let own = match &self.only_target {
                Some(target) => Ok(target.clone()),
                None => attached::own_tree(self.context, &storage.space, platform, tree).await,
            };
            pairs.push((tree.clone(), own.map_err(Failure::from)?));
        }
        self.incoming.lock().platform.clone_from(platform);
        self.incoming.lock().trees = pairs.iter().map(|(_, own)| own.clone()).collect();
        self.publish().await.map_err(Failure::from)?;
        self.context.helpers.interrupt(self.space).await;
        self.context.helpers.remove_unused(&*storage.driver).await;
        files::open_incoming(&storage, self.placement, &pairs).await
    }

    pub(super) fn count(&self, item: &Item) {
        let has_setback = self.setback.borrow().is_some();
        if has_setback && self.resumptions.load(Ordering::Relaxed) < MAX_RESUMPTIONS {
            self.resumptions.fetch_add(1, Ordering::Relaxed);
            self.end_setback();
        }
        if let Item::Data(data) = item {
            self.incoming.lock().bytes += data.len() as u64;
        }
    }

    /// Like [`Writer::pass_on`], and counts the progress.
    pub(super) async fn pass_on(
        &self,
        tree: &Tree,
        reader: impl Items,
        writer: &mut Writer,
        last: bool,
    ) -> Result<Sent, AttemptError> {
        writer.pass_on(tree, reader, last, |item: &Item| self.count(item)).await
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

    /// Waits for a permit, carries out a move or a copy, and records that the volumes are ready or why they are not.
    pub(super) async fn record_outcome(
        &self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Stage, EditError> {
        self.set_stage(Stage::Copying).await?;
        let in_turn = async {
            let _permit = self.context.moves.acquire().await?;
            work.await
        };
        let stage = match self.report(in_turn).await {
            Ok(()) => Stage::Ready,
            Err(Failure(why)) => Stage::Failed(shorten(&why)),
        };
        self.set_stage(stage.clone()).await.map(|()| stage)
    }

    /// Publishes the progress while `work` runs.
    pub(super) async fn report<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            done = work => done,
            never = self.keep_publishing() => never,
        }
    }

    async fn keep_publishing(&self) -> ! {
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
        record::write(self.context, self.space, FilesEvent::Progressed(incoming).into()).await
    }
}
