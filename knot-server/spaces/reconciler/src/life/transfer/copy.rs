//! Gives a new space the files that its original has when the home learns of the request. Both have the same home.
//!
//! Until the copy has them, the original does not start or move, commands such as `knot cp` do not change it, and its
//! deletion removes no file. A few files of a running original are [captured](files::moment) at once. For more, its
//! programs stand still. If the platform cannot pause them, or the files are too many for that, the moment is a later one.

use std::{collections::BTreeMap, mem, time::Duration};

use knot_backups::volumes::lineage;
use knot_core::{
    agent::files::Stamp,
    id::Id,
    model::{ObservedState, Space, Tree},
    replica::{Changed, Doc, EditError},
    schema::Entity as _,
};
use knot_engine::MAX_PAUSE;
use knot_facts::{failure::Failure, pauses::Pause, setbacks, stored};
use knot_records::{SpaceStatus, Stage};
use knot_rights::principal::may_draw_on;
use tokio::time::{Instant, timeout, timeout_at};

use super::{fill::Refusals, progress::Transfer};
use crate::{
    context::{Context, attempt::AttemptError},
    files::{
        self, Files, Items, Storage,
        moment::{self, BULK, Live, Obstacle, Origin as _, Receiver},
    },
    record::{self, FilesEvent},
};

/// How long a copy may take. An agent could send files forever.
const DEADLINE: Duration = Duration::from_secs(12 * 3_600);
/// How long the programs of an original stand still for all its files.
const MAX_STANDSTILL: Duration = Duration::from_secs(20);
/// An original with more bytes than this would outlast [`MAX_STANDSTILL`].
const MAX_SIZE_FOR_STANDSTILL: u64 = 2 << 30;

/// Fills the first volumes of a space, and records that they are ready or why they are not.
pub(crate) async fn copy_original(
    context: &Context,
    space: &Doc<Space>,
) -> Result<Stage, EditError> {
    let transfer = Transfer::new(context, space.id(), space.fill.placement);
    let copied = async {
        let late = |_| Failure("it took too long; remove files from the original".to_owned());
        timeout(DEADLINE, transfer.fill(Refusals::Outlast, || attempt(&transfer, space)))
            .await
            .map_err(late)?
    };
    // Boxed, because the futures of all workers would otherwise have room for it.
    transfer.record_outcome(Box::pin(copied)).await
}

/// Copies the original while the copy has the right to. A start or a stop of the original interrupts that.
async fn attempt(transfer: &Transfer<'_>, space: &Space) -> Result<(), AttemptError> {
    let original = check_original(transfer.context, space)?;
    tokio::select! {
        biased;
        refusal = right_ended(transfer.context, space, original) => Err(refusal),
        copied = copy(transfer, original) => copied,
        // The helper that reads the files reports to the original.
        never = setbacks::relay(&transfer.context.replica, original, transfer.space) => never,
    }
}

/// Returns the original, if the copy may have its files now.
fn check_original(context: &Context, space: &Space) -> Result<Id<Space>, AttemptError> {
    let replica = &context.replica;
    let refuse = |why: &str| Err(AttemptError::Failed(format!("the original {why}")));
    let is_gone = |id| record::read(context, id).state == ObservedState::Gone;
    let is_leaving = |id| replica.record::<SpaceStatus>(id, context.me).is_some() && !is_gone(id);
    match last_state(context, space) {
        None => refuse("no longer exists"),
        Some(original) if replica.get(original.id()).is_none() && !is_leaving(original.id()) => {
            refuse("was deleted, and must be undeleted first")
        }
        Some(original) if !may_draw_on(space, &original) => Err(lost_right(space)),
        Some(original) if original.placement.server != context.me => refuse("is on another server"),
        // Its files have yet to pass to the new id.
        Some(original) if lineage::ids(replica, original.id()).skip(1).any(is_leaving) => {
            Err(undeleted())
        }
        Some(original) => Ok(original.id()),
    }
}

/// Returns the original of a copy under its last id, even if it is deleted.
fn last_state(context: &Context, space: &Space) -> Option<Doc<Space>> {
    let id = lineage::last_id(&context.replica, space.original?);
    context.replica.get(id).or_else(|| context.replica.deleted(id))
}

/// Returns as soon as the original is taken over, given away or undeleted. What is written from then on is not for this
/// attempt.
async fn right_ended(context: &Context, space: &Space, original: Id<Space>) -> AttemptError {
    let mut changes = context.replica.watch_where(
        |changed| matches!(changed, Changed::Document(doc) if doc.kind == Space::KIND),
    );
    loop {
        match last_state(context, space) {
            Some(now) if now.id() != original => return undeleted(),
            Some(now) if !may_draw_on(space, &now) => return lost_right(space),
            _ => {}
        }
        changes.next().await;
    }
}

fn undeleted() -> AttemptError {
    AttemptError::Interrupted("the original is being undeleted".to_owned())
}

fn lost_right(space: &Space) -> AttemptError {
    let why = match *space.confined_to {
        Some(_) => "the original no longer belongs to the same confined token",
        None => "the original has another owner",
    };
    AttemptError::Failed(why.to_owned())
}

async fn copy(transfer: &Transfer<'_>, original: Id<Space>) -> Result<(), AttemptError> {
    let context = transfer.context;
    let Storage { space, driver, .. } = Storage::of(context, original).await?;
    let mut from = match driver.can_pause() {
        true => files::open_beside(context, original).await?,
        false => files::open(context, original).await?,
    };
    let size = stored::current(&context.replica, &space, &record::read(context, original));
    let prefers_pause = driver.can_pause() && size <= MAX_SIZE_FOR_STANDSTILL;
    let to = transfer.open(&from.trees()).await?;
    let mut volumes = Volumes { transfer, to, known: BTreeMap::new(), prefers_pause };
    if from.instance.is_some() {
        let mut live = Live::new(context, from, Pause::Copy, MAX_PAUSE);
        volumes.capture(&mut live).await?;
        from = live.files;
    } else {
        volumes.read(&from, true).await?;
    }
    let now = record::read(context, original);
    if from.instance.is_some_and(|instance| instance != now.generation) {
        return Err(AttemptError::Interrupted("the original was restarted".to_owned()));
    }
    tokio::join!(from.close(), volumes.to.close());
    let noted =
        record::write(context, transfer.space, FilesEvent::Systems(now.files.systems).into());
    Ok(noted.await.map_err(Failure::from)?)
}

/// The volumes of the copy.
struct Volumes<'a> {
    transfer: &'a Transfer<'a>,
    to: Files,
    /// The files that earlier rounds have written, for each tree.
    known: BTreeMap<Tree, Vec<Stamp>>,
    /// Whether to refuse rounds of bulk, during which the original would change.
    prefers_pause: bool,
}

impl Volumes<'_> {
    /// Gets the files of a running original.
    async fn capture(&mut self, live: &mut Live<'_>) -> Result<(), AttemptError> {
        let capture = loop {
            match live.capture(self).await {
                Err(moment::Error::NotAdmitted) if mem::take(&mut self.prefers_pause) => {
                    if self.read_in_pause(live).await? {
                        return Ok(());
                    }
                }
                captured => break captured?,
            }
        };
        if let Some(doubt) = capture.doubt {
            return Err(AttemptError::Failed(match doubt.obstacle {
                Obstacle::Platform => {
                    "the original keeps changing its files, and its platform cannot pause it; stop it first".to_owned()
                }
                Obstacle::Failed(why) => why,
                Obstacle::TooLong => "the original changes too many files; stop it first".to_owned(),
            }));
        }
        for tree in capture.trees() {
            self.write(&tree, capture.items(&tree)?, true).await?;
        }
        Ok(())
    }

    /// Gets all files while the programs stand still. Returns `false` if the pause fails or is too short.
    async fn read_in_pause(&mut self, live: &mut Live<'_>) -> Result<bool, AttemptError> {
        let trees = live.trees();
        let Ok((pause, end)) = live.pause(&trees).await? else { return Ok(false) };
        let end = end.min(Instant::now() + MAX_STANDSTILL);
        match timeout_at(end, self.read(&live.files, true)).await {
            Ok(read) => read.map(|()| true),
            // The helper may still be writing, so the volumes are opened again.
            Err(_) => {
                drop(pause);
                self.to = self.transfer.open(&trees).await?;
                Ok(false)
            }
        }
    }

    /// Gets the files as they come.
    async fn read(&mut self, from: &Files, last: bool) -> Result<(), AttemptError> {
        for tree in from.trees() {
            let known = self.known.remove(&tree).unwrap_or_default();
            self.write(&tree, from.read(&tree, &known).await?, last).await?;
        }
        Ok(())
    }

    async fn write(
        &mut self,
        tree: &Tree,
        items: impl Items,
        last: bool,
    ) -> Result<(), AttemptError> {
        let mut writer = self.to.write(tree).await?;
        let sent = self.transfer.pass_on(tree, items, &mut writer, last).await?;
        self.transfer.note(tree, writer.finish().await?);
        self.known.insert(tree.clone(), sent.stamps);
        Ok(())
    }
}

impl Receiver<Live<'_>> for Volumes<'_> {
    async fn known(&self, tree: &Tree) -> Vec<Stamp> {
        self.known.get(tree).cloned().unwrap_or_default()
    }

    fn admits(&self, bytes: u64) -> bool {
        bytes < BULK || !self.prefers_pause
    }

    async fn take_bulk(&mut self, live: &Live<'_>) -> Result<(), AttemptError> {
        self.read(&live.files, false).await
    }
}
