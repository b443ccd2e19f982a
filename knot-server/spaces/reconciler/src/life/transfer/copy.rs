//! Gives a new space the files that its original has at one moment. Both have the same home.
//!
//! As in a move, the first rounds run while programs use the files. Only the last one needs them to stand still.
//!
//! The home pauses the original for the last round of a copy, for at most 60 seconds.
//! To a database, the copy looks like a machine after a power failure.

use std::{collections::BTreeMap, time::Duration};

use knot_core::{
    agent::files::Stamp,
    id::Id,
    model::{Space, SpaceStatus, Stage, Tree},
    replica::{Changed, Doc, EditError},
};
use knot_engine::{Driver, Error, MAX_PAUSE};
use knot_facts::{failure::Failure, setbacks};
use knot_rights::principal::reaches;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{fill::Refusals, progress::Transfer};
use crate::{
    context::{Context, attempt::AttemptError},
    files::{self, Files, Storage},
    record::{self, FilesEvent},
};

/// After a round that is this short, the original is paused.
const SHORT_ROUND: Duration = Duration::from_secs(2);
/// Maximum number of rounds while the original runs.
const MAX_ROUNDS: usize = 4;
/// How long a copy may take. An agent could send files forever.
const DEADLINE: Duration = Duration::from_secs(12 * 3_600);
/// How long a changed file counts as changed in each round.
const SETTLING_TIME: Duration = Duration::from_secs(3);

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
        never = setbacks::relay(&transfer.context.replica, original, transfer.space) => match never {},
    }
}

/// Returns the original, if the copy may have its files now.
fn check_original(context: &Context, space: &Space) -> Result<Id<Space>, AttemptError> {
    let refuse = |why: &str| Err(AttemptError::Failed(format!("the original {why}")));
    match space.original.and_then(|id| context.replica.get(id)) {
        None => refuse("no longer exists"),
        Some(original) if !reaches(space, &original) => Err(lost_right(space)),
        Some(original) if original.placement.server != context.me => refuse("is on another server"),
        Some(original) => Ok(original.id()),
    }
}

/// Returns as soon as the original is taken over or given away. What is written from then on is not for the copy.
async fn right_ended(context: &Context, space: &Space, original: Id<Space>) -> AttemptError {
    let mut changes = context.replica.watch_where(
        move |changed| matches!(changed, Changed::Document(doc) if doc.uuid == original.uuid()),
    );
    while context.replica.get(original).is_none_or(|original| reaches(space, &original)) {
        changes.next().await;
    }
    lost_right(space)
}

fn lost_right(space: &Space) -> AttemptError {
    let why = match space.confined_to {
        Some(_) => "the original no longer belongs to the same confined token",
        None => "the original has another owner",
    };
    AttemptError::Failed(why.to_owned())
}

async fn copy(transfer: &Transfer<'_>, original: Id<Space>) -> Result<(), AttemptError> {
    let context = transfer.context;
    let driver = Storage::of(context, original).await?.driver;
    let before = record::read(context, original);
    let from = match driver.can_pause() {
        true => {
            // A server that was killed during a copy has left the original paused.
            drop(pause(&*driver, original, &before).await?);
            files::open_beside(context, original).await?
        }
        false => files::open(context, original).await?,
    };
    let mut trees = from.trees();
    // An attached volume is not the space's own.
    trees.retain(|tree| !matches!(tree, Tree::Attached(_)));
    let to = transfer.open(&trees).await?;
    let mut rounds = Rounds {
        transfer,
        from,
        to,
        known: trees.into_iter().map(|tree| (tree, Vec::new())).collect(),
    };
    match (before.is_usable(), driver.can_pause()) {
        (false, _) => drop(rounds.round(true, None).await?),
        (true, true) => rounds.end_paused(&*driver, original, &before).await?,
        (true, false) => rounds.end_quiet().await?,
    }
    let now = record::read(context, original);
    if now.generation != before.generation && before.is_usable() {
        return Err(AttemptError::Interrupted("the original was restarted".to_owned()));
    }
    tokio::join!(rounds.from.close(), rounds.to.close());
    let noted =
        record::write(context, transfer.space, FilesEvent::Systems(now.files.systems).into());
    Ok(noted.await.map_err(Failure::from)?)
}

/// Resumes the original of a copy that was deleted before its end. A killed server may have left the original paused.
///
/// Fails only if the engine does not respond.
pub(crate) async fn resume_original(context: &Context, copy: Id<Space>) -> Result<(), Failure> {
    let Some(original) = context.replica.deleted(copy).and_then(|copy| copy.awaited_original())
    else {
        return Ok(());
    };
    let Ok(Storage { driver, .. }) = Storage::of(context, original).await else { return Ok(()) };
    match pause(&*driver, original, &record::read(context, original)).await {
        Err(AttemptError::Interrupted(why)) => Err(Failure(why)),
        Ok(_) | Err(AttemptError::Refused(_) | AttemptError::Failed(_)) => Ok(()),
    }
}

/// Pauses a space that runs, until the result is dropped.
async fn pause(
    driver: &dyn Driver,
    space: Id<Space>,
    status: &SpaceStatus,
) -> Result<DropGuard, AttemptError> {
    let thaw = CancellationToken::new();
    let guard = thaw.clone().drop_guard();
    if status.is_usable() {
        driver.pause(space.uuid(), thaw).await.map_err(|error| match error {
            Error::Unreachable { .. } => AttemptError::Interrupted(knot_core::with_causes(&error)),
            _ => AttemptError::Failed(knot_core::with_causes(&error)),
        })?;
    }
    Ok(guard)
}

struct Rounds<'a> {
    transfer: &'a Transfer<'a>,
    from: Files,
    to: Files,
    /// The files that earlier rounds have written, for each tree.
    known: BTreeMap<Tree, Vec<Stamp>>,
}

impl Rounds<'_> {
    async fn end_paused(
        &mut self,
        driver: &dyn Driver,
        original: Id<Space>,
        status: &SpaceStatus,
    ) -> Result<(), AttemptError> {
        let mut previous = Duration::MAX;
        for _ in 0..MAX_ROUNDS {
            let began = Instant::now();
            let (has_news, _) = self.round(false, None).await?;
            let took = began.elapsed();
            if !has_news || took < SHORT_ROUND || took > previous / 2 {
                break;
            }
            previous = took;
        }
        let began = Instant::now();
        let paused = pause(driver, original, status).await?;
        let (_, read) = self.round(true, Some(paused)).await?;
        tracing::info!(space = %original, paused = ?(read - began), "space paused for a copy");
        match read - began < MAX_PAUSE {
            true => Ok(()),
            false => Err(AttemptError::Failed(
                "the original changes too many files; stop it first".to_owned(),
            )),
        }
    }

    /// If a round finds no file changed, the files of the previous one are from one moment.
    async fn end_quiet(&mut self) -> Result<(), AttemptError> {
        for _ in 0..MAX_ROUNDS {
            if !self.round(false, None).await?.0 {
                return Ok(());
            }
            sleep(SETTLING_TIME).await;
        }
        let why = "the original keeps changing its files, and its platform cannot pause it; stop it first";
        Err(AttemptError::Failed(why.to_owned()))
    }

    /// Copies all trees, and drops `paused` once they are read. Returns whether a file had changed, and that time.
    async fn round(
        &mut self,
        last: bool,
        mut paused: Option<DropGuard>,
    ) -> Result<(bool, Instant), AttemptError> {
        let (mut has_news, mut read, mut left) = (false, Instant::now(), self.known.len());
        for (tree, known) in &mut self.known {
            let (reader, mut writer) =
                (self.from.read(tree, known).await?, self.to.write(tree).await?);
            let sent = self.transfer.pass_on(tree, reader, &mut writer, last).await?;
            (*known, has_news, read, left) =
                (sent.stamps, has_news || sent.has_news, Instant::now(), left - 1);
            paused.take_if(|_| left == 0);
            self.transfer.note(tree, writer.finish().await?);
        }
        Ok((has_news, read))
    }
}
