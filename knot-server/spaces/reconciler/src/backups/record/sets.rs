//! Decides what a backup and its loss mean for a set of archives. These are pure functions.

use std::collections::BTreeSet;

use knot_core::model::SnapshotRef;
use knot_records::{AsideSet, Snapshot};

/// Notes the backup of the set that was `read`. It has no snapshot if the engine had none of the archives.
pub(super) fn note_backup(set: &mut AsideSet, read: &AsideSet, snapshot: Option<&Snapshot>) {
    if let Some(saving) = set.saving.as_mut().filter(|_| set.id == read.id) {
        // An archive may have passed to an undeleted space before the job could open it.
        saving.done = &set.disks & &read.disks;
        saving.found_no_files = snapshot.is_none();
        set.link(snapshot);
    }
}

/// Makes a set due again if its backup is among those that are `gone`, or about to go.
pub(super) fn note_loss(set: &mut AsideSet, gone: &BTreeSet<SnapshotRef>) {
    let is_gone = set.saved.as_ref().is_some_and(|saved| gone.contains(saved));
    if let Some(saving) = set.saving.as_mut().filter(|_| is_gone) {
        saving.done.clear();
    }
}

#[cfg(test)]
mod tests {
    use knot_records::Saving;

    use super::*;
    use crate::backups::samples::{A, B, on};

    fn closed(disks: &[&str]) -> AsideSet {
        let disks = disks.iter().map(|disk| (*disk).to_owned()).collect();
        AsideSet { disks, saving: Some(Saving::default()), ..AsideSet::default() }
    }

    #[test]
    fn a_set_is_due_from_its_closing_until_a_backup_has_all_its_archives() {
        let mut set = closed(&["a", "b"]);
        assert!(!AsideSet { saving: None, ..set.clone() }.is_due());
        let other = AsideSet { id: "other".to_owned(), ..set.clone() };
        for (read, is_due) in [(other, true), (closed(&["a"]), true), (set.clone(), false)] {
            note_backup(&mut set, &read, Some(&on(A, 1)));
            assert_eq!(set.is_due(), is_due);
        }
        assert_eq!(set.saved, Some(on(A, 1).reference));
    }

    #[test]
    fn only_the_loss_of_its_own_backup_makes_a_set_due_again_with_the_same_verdict() {
        let mut set = closed(&["a"]);
        let snapshot = Snapshot { newer_work: true, ..on(A, 1) };
        note_backup(&mut set, &closed(&["a"]), Some(&snapshot));
        for (keeper, is_due) in [(B, false), (A, true)] {
            note_loss(&mut set, &[on(keeper, 1).reference].into());
            assert_eq!(set.is_due(), is_due);
        }
        let Saving { time, is_newer, .. } = set.saving.unwrap();
        assert_eq!((time, is_newer), (Some(snapshot.time), Some(true)));
    }

    #[test]
    fn archives_that_are_gone_get_one_attempt() {
        let mut set = closed(&["a"]);
        note_backup(&mut set, &closed(&["a"]), None);
        assert!(!set.is_due() && set.saved.is_none() && set.saving.unwrap().found_no_files);
    }
}
