//! Follows each set of archives from the queue to its backup, and back if its keeper goes. These are pure functions.

use knot_backups::keepers::keeper_of;
use knot_core::{id::Id, model::User};
use knot_facts::backups::archive_sets::ArchiveSet;
use knot_records::{BackupReason, Snapshot, SpaceBackups};

use super::Event;

/// Applies an event to the sets, and queues those that need another backup. The record has yet to get the event.
pub(super) fn follow(sets: &mut [ArchiveSet], record: &mut SpaceBackups, event: &Event) {
    for set in sets {
        let is_queued = record.queued.contains(&set.entry);
        let is_unsaved = match event {
            Event::Attempted(one) if one.reason == BackupReason::Archived => {
                if one.failure.is_none() && one.archives.as_ref() == Some(&set.entry) {
                    let snapshot = one.snapshot.clone();
                    set.backup = snapshot.filter(|new| keeper_of(&new.reference).is_some());
                }
                false
            }
            // A volume that was taken back can become an archive again, with other files.
            Event::ArchivesListed { all, .. } if !is_queued => {
                set.entry.1.retain(|name| all.iter().any(|(_, other)| other == name));
                false
            }
            Event::Lost(lost) | Event::Damaged(lost) => {
                set.backup.as_ref().is_some_and(|one| lost.contains(&one.reference))
            }
            Event::KeepersLeaving(keepers) => {
                set.keeper().is_some_and(|one| keepers.contains(&one))
            }
            _ => false,
        };
        if is_unsaved && !is_queued {
            record.queued.push(set.entry.clone());
        }
    }
}

/// Adds the sets that are new in the queue, with this `owner`. Drops those that are neither queued nor backed up.
pub(super) fn align(
    sets: &mut Vec<ArchiveSet>,
    record: &SpaceBackups,
    owner: impl Fn() -> Option<Id<User>>,
) {
    let is_recorded =
        |backup: &Snapshot| record.snapshots.iter().any(|one| one.reference == backup.reference);
    sets.retain(|set| {
        record.queued.contains(&set.entry)
            || (!set.entry.1.is_empty() && set.backup.as_ref().is_some_and(is_recorded))
    });
    for entry in &record.queued {
        if sets.iter().all(|set| set.entry != *entry) {
            sets.push(ArchiveSet { entry: entry.clone(), owner: owner(), backup: None });
        }
    }
}

#[cfg(test)]
mod tests {
    use knot_core::generation::Generation;
    use uuid::Uuid;

    use super::*;
    use crate::backups::{
        record::Attempt,
        samples::{A, B, on},
    };

    fn user(n: u128) -> Option<Id<User>> {
        Some(Id::from_uuid(Uuid::from_u128(n)))
    }

    /// Returns the sets after an event, and the length of the queue. Before, the first user's set got a backup on `A`.
    fn after(event: &Event) -> (Vec<ArchiveSet>, usize) {
        let (entry, mut sets) = ((Generation::default(), vec!["a".to_owned()]), Vec::new());
        let mut record = SpaceBackups { queued: vec![entry.clone()], ..SpaceBackups::default() };
        align(&mut sets, &record, || user(1));
        let attempt = Attempt {
            reason: BackupReason::Archived,
            archives: Some(entry),
            snapshot: Some(on(A, 1)),
            ..Attempt::default()
        };
        follow(&mut sets, &mut record, &Event::Attempted(Box::new(attempt)));
        (record.queued, record.snapshots) = (Vec::new(), vec![on(A, 1)]);
        follow(&mut sets, &mut record, event);
        align(&mut sets, &record, || user(2));
        (sets, record.queued.len())
    }

    #[test]
    fn archives_return_to_the_queue_with_their_own_owner_if_their_keeper_goes() {
        for (keeper, queued) in [(A, 1), (B, 0)] {
            let lost = Event::Lost([on(keeper, 1).reference].into());
            for event in [lost, Event::KeepersLeaving([keeper].into())] {
                let (sets, length) = after(&event);
                assert_eq!((sets.len(), sets[0].owner, length), (1, user(1), queued));
            }
        }
    }

    #[test]
    fn archives_that_are_gone_are_forgotten() {
        let last = Generation::default();
        let listed = Event::ArchivesListed { all: Vec::new(), last, left: Vec::new() };
        assert_eq!(after(&listed), (Vec::new(), 0));
    }
}
