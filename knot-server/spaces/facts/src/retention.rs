//! Decides how long a server keeps the files of a deleted space.
//!
//! Files stay for as long as users can undelete the space, unless the server has read them back from a complete backup whose
//! keeper still answers, or a user has discarded them.

use std::time::Duration;

use knot_backups::{
    keepers::keeper_of,
    volumes::{catalogue, lineage},
};
use knot_core::{
    id::{DocId, Id, Kind},
    model::{SnapshotRef, Space},
    replica::{EditError, Replica},
};
use knot_records::Snapshot;

use crate::{
    Options,
    backups::{
        Coverage,
        backlog::is_away,
        coverage::{has_files, template_of},
        due::Facts,
        has_broken_move, of_broken_move,
    },
};

/// The kind of the records in which servers note that a user has discarded the files. No document has this kind.
const DISCARDED: Kind = Kind::new("discarded-files");

/// Ends the retention of a deleted space's files. Its backups stay.
pub async fn discard(replica: &Replica, space: Id<Space>) -> Result<(), EditError> {
    replica.publish_record(DocId { kind: DISCARDED, uuid: space.uuid() }, &true).await
}

/// Returns whether a user has discarded the files of a deleted space, and has not undeleted it.
pub fn is_discarded(replica: &Replica, space: Id<Space>) -> bool {
    !replica.all_records::<bool>(DocId { kind: DISCARDED, uuid: space.uuid() }).is_empty()
        && lineage::last_id(replica, space) == space
}

/// Returns how long this server keeps the files of a deleted space in any case.
pub fn minimum(replica: &Replica, options: &Options, space: Id<Space>) -> Duration {
    if is_discarded(replica, space) { Duration::ZERO } else { options.volume_retention }
}

/// Returns how long this server keeps the volumes, the images and the home directory of a deleted space.
pub fn of(replica: &Replica, options: &Options, space: Id<Space>) -> Duration {
    let minimum = minimum(replica, options, space);
    // An undeleted space has taken over the files, or has made them its archives.
    let is_needed = !minimum.is_zero()
        && lineage::last_id(replica, space) == space
        && lacks_backup(replica, space);
    match is_needed {
        true => minimum.max(options.unsaved_retention),
        false => minimum,
    }
}

/// Returns whether this server may have the last files of a deleted space, which no complete backup has.
pub fn lacks_backup(replica: &Replica, space: Id<Space>) -> bool {
    let me = replica.me();
    let Some(doc) = replica.deleted(space) else { return false };
    if has_broken_move(replica, &doc) {
        return of_broken_move(replica, &doc).is_none_or(|one| !is_at_hand(replica, &one));
    }
    doc.placement.server == me
        && template_of(replica, &doc).is_none_or(|template| has_files(replica, &doc, &template))
        && Facts::read(&Coverage::read(replica), space, me).is_none_or(|facts| {
            facts.has_unsaved_files()
                || facts.archives.is_some()
                || unread(&facts).is_some()
                || last(&facts).is_some_and(|one| !is_at_hand(replica, one))
        })
}

/// Returns the backup that lets this server remove the last files of a deleted space early.
pub fn relied_on(replica: &Replica, options: &Options, space: Id<Space>) -> Option<SnapshotRef> {
    let doc = replica.deleted(space)?;
    if minimum(replica, options, space).is_zero() || lineage::last_id(replica, space) != space {
        return None;
    }
    match has_broken_move(replica, &doc) {
        true => Some(of_broken_move(replica, &doc)?.reference),
        false => Some(
            last(&Facts::read(&Coverage::read(replica), space, replica.me())?)?.reference.clone(),
        ),
    }
}

/// Returns `false` if the keeper of a backup has lost it, or may have: it does not answer.
fn is_at_hand(replica: &Replica, backup: &Snapshot) -> bool {
    let is_listed = || {
        catalogue::of_id(replica, backup.space).iter().any(|one| one.reference == backup.reference)
    };
    keeper_of(&backup.reference).is_none_or(|keeper| !is_away(replica, keeper) && is_listed())
}

/// Returns the backup with the last files of this server's deleted space, unless the server has read it back.
pub fn unread_backup(replica: &Replica, space: Id<Space>) -> Option<SnapshotRef> {
    let facts = Facts::read(&Coverage::read(replica), space, replica.me())?;
    unread(&facts).filter(|_| facts.is_deleted && !facts.has_unsaved_files())
}

fn unread(facts: &Facts) -> Option<SnapshotRef> {
    let reference = &last(facts)?.reference;
    (facts.record.read_back.as_ref() != Some(reference)).then(|| reference.clone())
}

fn last(facts: &Facts) -> Option<&Snapshot> {
    facts.newest().filter(|_| facts.is_home && facts.has_current_files())
}
