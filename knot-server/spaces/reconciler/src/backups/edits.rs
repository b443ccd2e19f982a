//! Notes the changes to the files of a space that does not run, so that a backup follows them.
//!
//! A command such as `knot rm` marks its helper as a writer, and raises the record's `edits` before its first change.
//! No backup begins until that helper is gone, and one that has begun is given up. So each snapshot is one moment, and
//! a home that dies finds the debt in its record.
//!
//! Users also attach, detach and delete volumes, through any server. The home finds that in their documents.

use std::{collections::BTreeSet, time::Duration};

use knot_core::{
    id::Id,
    model::{Space, Volume},
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_facts::{
    backups::{
        coverage::Coverage,
        due::{Facts, last_use},
    },
    failure::Failure,
    indexes::volumes_of,
    volumes::engine_id,
};
use knot_records::{SpaceBackups, SpaceStatus};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    healing::is_setting,
    record::{self, Event},
};
use crate::context::{Context, rounds::Rounds};

/// How long changes of volumes are collected for one round.
const PAUSE: Duration = Duration::from_secs(1);

/// Records that the files are no longer those of the last backup. Returns whether that has worked.
pub(crate) async fn note_edit(context: &Context, space: Id<Space>) -> bool {
    let status: SpaceStatus = context.replica.record(space, context.me).unwrap_or_default();
    write(context, space, Event::Edited { last: last_use(&status) }).await
}

async fn write(context: &Context, space: Id<Space>, event: Event) -> bool {
    let Err(Failure(why)) = record::write(context, space, event).await else { return true };
    tracing::warn!(%space, why, "recording a change to the files of a stopped space failed");
    false
}

/// Returns whether the files of a space that did not run are being changed, or have been since these facts were read.
pub(super) fn have_outdated(context: &Context, facts: &Facts) -> bool {
    !facts.status.is_usable()
        && (context.helpers.has_writer(facts.id)
            || record::read(context, facts.id).edits != facts.record.edits)
}

/// Returns the engine's ids of the volumes that belong in a backup.
pub(super) fn volumes(context: &Context, facts: &Facts) -> BTreeSet<Uuid> {
    let id = |volume: Doc<Volume>| {
        let id = engine_id(volume.id(), &volume, Some(&facts.space));
        let is_deleted = volume.dropped && volume.discard.contains(&id.to_string());
        (!volume.cache && !is_deleted).then_some(id)
    };
    volumes_of(&context.replica, facts.id).into_iter().filter_map(id).collect()
}

/// Compares the volumes of this server's stopped spaces with those of their last backups. Never returns.
pub(super) async fn follow_volumes(context: &Context) {
    let replica = &context.replica;
    let mut documents = replica.watch_where(
        |changed| matches!(changed, Changed::Document(doc) if doc.kind == Volume::KIND),
    );
    // The volumes may have changed during a backup.
    let records = replica
        .watch_where(|changed| is_setting(changed) || changed.subject().kind == SpaceBackups::KIND);
    let mut rounds = Rounds::new(replica, records, PAUSE);
    loop {
        tokio::select! {
            () = rounds.wait() => {}
            // A detached volume no longer names its space.
            _ = documents.next() => {
                while documents.try_next().is_some() {}
                rounds.complete_by(Instant::now());
            }
        }
        let (spaces, _) = rounds.next().await;
        let coverage = Coverage::read(replica);
        for space in spaces {
            let is_done = compare(context, &coverage, space).await;
            rounds.note(space, !is_done);
        }
    }
}

/// Returns `false` if the comparison must be repeated.
async fn compare(context: &Context, coverage: &Coverage<'_>, space: Id<Space>) -> bool {
    let Some(facts) = Facts::read(coverage, space, context.me).filter(Facts::rests_at_home) else {
        return true;
    };
    let now = volumes(context, &facts);
    let event = match &facts.record.volumes {
        Some(saved) if *saved == now => return true,
        Some(_) => Event::Edited { last: last_use(&facts.status) },
        None => Event::VolumesListed(now),
    };
    context.freshness.of(space).may_act() && write(context, space, event).await
}
