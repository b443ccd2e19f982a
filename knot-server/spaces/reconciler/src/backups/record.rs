//! This server's record about the backups of a space, and its only writer.
//!
//! Other modules report what has happened as an [`Event`]. The pure function [`apply`] decides what that means for
//! the record, and [`sets`] for the sets of archives. Several tasks report events, so a write takes a lock.

mod apply;
mod event;
mod sets;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{id::Id, model::Space, replica::UnreadableRecord};
use knot_facts::{backups::Retries, failure::Failure};
use knot_records::SpaceBackups;
use tokio::sync::MutexGuard;

use self::apply::apply;
pub(super) use self::event::{Attempt, Event};
use crate::{context::Context, files::origins};

pub(super) fn read(context: &Context, space: Id<Space>) -> SpaceBackups {
    context.replica.record(SpaceBackups::subject(space), context.me).unwrap_or_default()
}

/// Applies an event, and publishes the record if it has changed.
pub(super) async fn write(
    context: &Context,
    space: Id<Space>,
    event: Event,
) -> Result<(), Failure> {
    lock(context, space).await?.write(event).await
}

/// Gives an undeleted space the keeper and the failures that it had under an `earlier` id.
pub(crate) async fn inherit_failures(
    context: &Context,
    space: Id<Space>,
    earlier: SpaceBackups,
) -> Result<(), Failure> {
    write(context, space, Event::Inherited(Box::new(earlier))).await
}

/// Reads the record for an event that depends on it. No other task writes in between.
pub(super) async fn lock(context: &Context, space: Id<Space>) -> Result<Locked<'_>, Failure> {
    let guard = context.volumes.lock().await;
    let record = match context.replica.try_record(SpaceBackups::subject(space), context.me) {
        Err(newer @ UnreadableRecord::Unknown) => return Err(newer.into()),
        record => record.ok().flatten().unwrap_or_default(),
    };
    Ok(Locked { context, space, record, _guard: guard })
}

/// The right to write one event.
pub(super) struct Locked<'a> {
    context: &'a Context,
    space: Id<Space>,
    record: SpaceBackups,
    _guard: MutexGuard<'a, ()>,
}

impl Locked<'_> {
    pub(super) fn record(&self) -> &SpaceBackups {
        &self.record
    }

    pub(super) async fn write(self, event: Event) -> Result<(), Failure> {
        let (context, space) = (self.context, self.space);
        let (replica, subject) = (&context.replica, Retries::subject(space));
        // A set learns of a loss before the record, and of a backup after it. So a crash leaves the set due.
        if let Event::Lost(gone) | Event::Damaged(gone) | Event::Leaving(gone) = &event {
            for id in BTreeSet::from([space, lineage::last_id(replica, space)]) {
                origins::change_sets(context, id, |_, set| sets::note_loss(set, gone)).await?;
            }
        }
        let saved = match &event {
            Event::Attempted(one) if one.failure.is_none() => {
                one.archives.clone().map(|read| (read, one.snapshot.clone()))
            }
            _ => None,
        };
        let before: Retries = replica.record(subject, context.me).unwrap_or_default();
        let mut of_archives = before.clone();
        let record = apply(self.record.clone(), &mut of_archives, event, replica.now());
        // First, because the scheduler does not watch this record.
        if of_archives != before {
            replica.publish_record(subject, &of_archives).await?;
        }
        if record != self.record {
            replica.publish_record(SpaceBackups::subject(space), &record).await?;
        }
        if let Some((read, snapshot)) = &saved {
            let snapshot = snapshot.as_ref();
            origins::change_sets(context, space, |_, set| sets::note_backup(set, read, snapshot))
                .await?;
        }
        Ok(())
    }
}
