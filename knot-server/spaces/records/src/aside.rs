//! The files that a space no longer uses, as the server that has set them aside records them.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{DocId, Id, Kind},
    model::{SnapshotRef, Space, User},
    string_enum,
};
use serde::{Deserialize, Serialize};

use crate::Snapshot;

string_enum! {
    /// The event that has set files aside.
    pub enum AsideReason {
        /// The space has got the files of a backup.
        Restored = "restored",
        /// The space has moved to another server.
        Moved = "moved",
        /// The space was recovered without them.
        Recovered = "recovered",
        /// The space was created twice, and continues with the other copy.
        CreatedTwice = "created-twice",
        /// A user has emptied the volumes of a service.
        Emptied = "emptied",
        /// Other files that were set aside have taken their place.
        Replaced = "replaced",
        /// The template or the repository no longer declares the volumes.
        Undeclared = "undeclared",
        /// The space was deleted, and has returned without them.
        Deleted = "deleted",
        /// Releases up to 0.4 record no reason, and a newer one may have further ones.
        #[default]
        #[serde(other)]
        Unknown = "unknown",
    }
}

/// Disks that a space has used together, and that one event has set aside. A disk is a volume or a home directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AsideSet {
    /// The id, in hexadecimal like that of a backup.
    pub id: String,
    /// The event.
    pub reason: AsideReason,
    /// The user whose files they are, if that is certain. It stays when the space changes hands.
    pub owner: Option<Id<User>>,
    /// The id that the space had then.
    pub space: Id<Space>,
    /// The [shares](Space::numbered_shares) that gave access to them until the event. A set with all files of a space has
    /// none, because it can include older sets.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub guests: BTreeMap<Id<User>, u64>,
    /// Whether the space had guests then, or could have a program that one has left behind.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_shared: bool,
    /// The time of the event, by the server's clock.
    pub time: Option<Timestamp>,
    /// The last generation that can have used them.
    pub last_used: Generation,
    /// The names of archives on their engine, and the trees of unused volumes. Only the latter follow their space.
    pub disks: BTreeSet<String>,
    /// The last backup of these archives. It may be gone.
    pub saved: Option<SnapshotRef>,
    /// The state of that backup; `None` while the set is open, because a program may still write to its archives.
    pub saving: Option<Saving>,
}

impl AsideSet {
    /// Returns whether the set is closed, and has a disk that its last backup lacks.
    pub fn is_due(&self) -> bool {
        self.saving.as_ref().is_some_and(|saving| !self.disks.is_subset(&saving.done))
    }

    /// Makes a snapshot the last backup of a closed set.
    pub fn link(&mut self, backup: Option<&Snapshot>) {
        let Some(saving) = &mut self.saving else { return };
        self.saved = backup.map(|one| one.reference.clone());
        saving.time = backup.map(|one| one.time);
        saving.is_newer =
            backup.filter(|one| one.compared || one.newer_work).map(|one| one.newer_work);
    }
}

/// The state of the backup of a set's archives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Saving {
    /// The user whom the backup names as its owner. It stays when the space changes hands.
    pub owner: Option<Id<User>>,
    /// The archives that need no further backup. Only the loss of the last one empties this, and retention does not.
    pub done: BTreeSet<String>,
    /// The time of the last backup. Its repetition after a loss keeps that.
    pub time: Option<Timestamp>,
    /// Whether the last backup has [newer work](Snapshot::newer_work); `None` if it was not compared.
    pub is_newer: Option<bool>,
    /// Whether the last backup has found none of the archives on the engine of the space's template.
    pub found_no_files: bool,
}

/// One server's record of what it has set aside under one id of a space. It can name volumes that are gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AsideRecord {
    /// The sets, oldest first. A disk is in at most one of them.
    pub sets: Vec<AsideSet>,
    /// The archived home directories that exist. Volumes have records of their own.
    pub homes: BTreeSet<String>,
    /// The name of each archive and the term of its last use, oldest first. Only release 0.4.0 records them.
    pub terms: Vec<(String, u64)>,
    /// The archives with the last files that a deleted space had here. Only release 0.4.0 records them.
    pub left: BTreeSet<String>,
}

impl AsideRecord {
    /// The kind of the subjects of these records. No document has this kind.
    pub const KIND: Kind = Kind::new("archive-origins");

    /// Returns the subject of the records about a space.
    pub fn subject(space: Id<Space>) -> DocId {
        DocId { kind: Self::KIND, uuid: space.uuid() }
    }

    /// Returns the set that has a disk.
    pub fn set_of(&self, disk: &str) -> Option<&AsideSet> {
        self.sets.iter().find(|set| set.disks.contains(disk))
    }

    /// Adds a set, or its disks to the set with the same id. They leave all other sets.
    pub fn add(&mut self, set: AsideSet) {
        for other in self.sets.iter_mut().filter(|other| other.id != set.id) {
            other.disks.retain(|disk| !set.disks.contains(disk));
        }
        self.sets.retain(|other| !other.disks.is_empty());
        match self.sets.iter_mut().find(|one| one.id == set.id) {
            Some(known) => known.disks.extend(set.disks),
            None => self.sets.push(set),
        }
    }

    /// Takes a disk out of its set.
    pub fn forget(&mut self, disk: &str) {
        for set in &mut self.sets {
            set.disks.remove(disk);
        }
        self.sets.retain(|set| !set.disks.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use knot_core::wire;

    use super::*;

    fn set(id: &str, disks: &[&str]) -> AsideSet {
        let disks = disks.iter().map(|disk| (*disk).to_owned()).collect();
        AsideSet { id: id.to_owned(), disks, ..AsideSet::default() }
    }

    #[test]
    fn a_disk_is_only_in_the_last_set_that_has_got_it() {
        let mut record = AsideRecord::default();
        for one in [set("1", &["a"]), set("1", &["b"]), set("2", &["c"]), set("3", &["a", "c"])] {
            record.add(one);
        }
        assert_eq!(record.sets, [set("1", &["b"]), set("3", &["a", "c"])]);
    }

    #[test]
    fn release_0_4_and_this_one_read_the_records_of_each_other() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Former {
            terms: Vec<(String, u64)>,
            left: BTreeSet<String>,
        }
        let former = Former { terms: vec![("a".to_owned(), 3)], left: ["a".to_owned()].into() };
        let mut record: AsideRecord = wire::decode(&wire::encode(&former).unwrap()).unwrap();
        record.add(set("1", &["a"]));
        let again: Former = wire::decode(&wire::encode(&record).unwrap()).unwrap();
        assert_eq!(again, former);
    }
}
