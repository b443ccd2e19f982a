//! Tells whether the backup after a space's last stop still has exactly the space's files.
//!
//! Owners can change the files of a stopped space, as with `knot rm`. The record of its backups says so, but not with
//! older releases. So the home vouches for that record from each start until such a release has run in its place.
//!
//! Other servers cannot know what a home has done since it lost its last link.

use knot_backups::volumes::catalogue;
use knot_core::{
    generation::Generation,
    id::{DocId, Id, Kind, ServerId},
    model::{
        ObservedState, ServerStatus, Snapshot, Space, SpaceBackups, SpaceStatus, Tree, Volume,
    },
    replica::{Doc, EditError, Replica},
};
use serde::{Deserialize, Serialize};

use super::coverage::Coverage;

/// The kind of the subjects. No document has this kind.
const KIND: Kind = Kind::new("untouched-files");
/// The first release that records the changes to the files of a stopped space.
const FIRST_RELEASE: [u64; 2] = [0, 4];

/// A home's record about a space.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Untouched {
    /// The last start, if no older release has had the files since.
    since: Option<Generation>,
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

fn since(replica: &Replica, space: Id<Space>, home: ServerId) -> Option<Generation> {
    replica.record::<Untouched>(subject(space), home)?.since
}

/// Returns whether a server is known to run a version that would leave these records as they are.
fn is_unaware(replica: &Replica, server: ServerId) -> bool {
    let status = replica.shared_record::<ServerStatus>(server.document(), server);
    status.is_some_and(|status| status.predates(FIRST_RELEASE))
}

/// Vouches for the files of a space that starts.
///
/// # Errors
/// The record cannot be written.
pub async fn vouch(
    replica: &Replica,
    space: Id<Space>,
    generation: Generation,
) -> Result<(), EditError> {
    if !Coverage::read(replica).is_on {
        return Ok(());
    }
    replica.publish_record(subject(space), &Untouched { since: Some(generation) }).await
}

/// Stops vouching for all spaces if an older release has run this server last. It must precede the server's new record.
///
/// # Errors
/// A record cannot be written.
pub async fn note_upgrade(replica: &Replica) -> Result<(), EditError> {
    if is_unaware(replica, replica.me()) {
        for space in catalogue::spaces(replica) {
            if since(replica, space, replica.me()).is_some() {
                replica.publish_record(subject(space), &Untouched::default()).await?;
            }
        }
    }
    Ok(())
}

/// Returns whether a snapshot has the files of a stopped space, and no file that was deleted from it.
pub fn has_exact_files(replica: &Replica, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    let (id, home) = (space.id(), space.placement.server);
    let status: SpaceStatus = replica.record(id, home).unwrap_or_default();
    let record: SpaceBackups = replica.record(SpaceBackups::subject(id), home).unwrap_or_default();
    let is_intact = |root: &String| match root.parse::<Tree>() {
        Ok(Tree::Home) => true,
        Ok(tree @ Tree::Volume(_)) => {
            replica.get(tree.volume(id)).is_some_and(|volume| is_in_place(&volume, id, space))
        }
        // Another space may have had an attached volume in the meantime.
        _ => false,
    };
    since(replica, id, home) == Some(status.generation)
        && !is_unaware(replica, home)
        && is_last_state(space, &status, &record, snapshot)
        && snapshot.roots.keys().all(is_intact)
}

/// Returns whether a snapshot is complete, and was taken after the last use of the space's present files.
/// A restore would fill the gaps of an incomplete one with earlier files.
fn is_last_state(
    space: &Space,
    status: &SpaceStatus,
    record: &SpaceBackups,
    snapshot: &Snapshot,
) -> bool {
    status.state == ObservedState::Stopped
        && space.moving_to().is_none()
        && space.pending_fill().is_none()
        && (record.ended, record.found_no_files) == (status.generation, false)
        && record.snapshots.last().is_some_and(|last| last.reference == snapshot.reference)
        && (snapshot.generation, snapshot.files_of) == (status.generation, space.volumes_reset_at)
        && snapshot.is_complete()
}

/// Returns `false` for a volume that users may have deleted, taken away, or replaced by an archive.
fn is_in_place(volume: &Volume, id: Id<Space>, space: &Space) -> bool {
    volume.space == id
        && !volume.dropped
        && volume.reattach.is_none_or(|chosen| chosen.volumes_reset_at != space.volumes_reset_at)
}

#[cfg(test)]
mod tests {
    use knot_core::model::{Placement, Reattach};
    use uuid::Uuid;

    use super::*;
    use crate::backups::samples::{A, on};

    type Scene = (Space, SpaceStatus, SpaceBackups, Snapshot);

    #[test]
    fn only_the_complete_backup_after_the_last_stop_is_the_last_state() {
        let holds = |change: fn(&mut Scene)| {
            let (generation, state) = (Generation { term: 1, n: 2 }, ObservedState::Stopped);
            let snapshot = Snapshot { generation, ..on(A, 1) };
            let (snapshots, ended) = (vec![on(A, 0), snapshot.clone()], generation);
            let status = SpaceStatus { state, generation, ..SpaceStatus::default() };
            let record = SpaceBackups { snapshots, ended, ..SpaceBackups::default() };
            let mut scene = (Space::default(), status, record, snapshot);
            change(&mut scene);
            is_last_state(&scene.0, &scene.1, &scene.2, &scene.3)
        };
        assert!(holds(|_| ()));
        assert!(!holds(|(_, status, ..)| status.state = ObservedState::Running));
        assert!(!holds(|(_, status, ..)| status.generation.n += 1));
        assert!(!holds(|(_, _, record, _)| record.ended.n -= 1));
        assert!(!holds(|(_, _, record, _)| record.found_no_files = true));
        assert!(!holds(|(_, _, record, _)| record.snapshots.push(on(A, 2))));
        assert!(!holds(|(.., snapshot)| snapshot.problems.push(String::new())));
        assert!(!holds(|(space, ..)| space.volumes_reset_at.term += 1));
    }

    #[test]
    fn a_deleted_or_replaced_volume_is_not_in_place() {
        let (id, space) = (Id::from_uuid(Uuid::from_u128(1)), Space::default());
        let own = Volume { space: id, ..Volume::default() };
        let reattach =
            Some(Reattach { volumes_reset_at: Placement::default(), engine: Uuid::max() });
        assert!(is_in_place(&own, id, &space));
        for other in
            [Volume::default(), Volume { dropped: true, ..own.clone() }, Volume { reattach, ..own }]
        {
            assert!(!is_in_place(&other, id, &space));
        }
    }
}
