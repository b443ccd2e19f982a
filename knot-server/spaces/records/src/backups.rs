//! Backups of the files of spaces, as the servers that wrote them record them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{DocId, Id, Kind, ServerId},
    model::{Placement, SnapshotRef, Space, User},
    string_enum,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

string_enum! {
    /// The event that led to a snapshot.
    pub enum BackupReason {
        /// The template's interval had passed.
        #[default]
        Scheduled = "scheduled",
        /// Files of the running space had changed.
        Changed = "changed",
        /// A user asked for it.
        Requested = "requested",
        /// A restore was about to replace a part of the files.
        BeforeRestore = "before-restore",
        /// The space had stopped.
        Stopped = "stopped",
        /// The space was deleted.
        Deleted = "deleted",
        /// The space continued with other files.
        Archived = "archived",
        /// A newer version has recorded a reason that this one does not know.
        #[serde(other)]
        Unknown = "unknown",
    }
}

/// One backup of all files of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The address in the backup store.
    pub reference: SnapshotRef,
    /// The space.
    pub space: Id<Space>,
    /// The moment of the files, by its writer's clock. For older versions, it is the start of the backup.
    pub time: Timestamp,
    /// The event that led to the backup.
    pub reason: BackupReason,
    /// The last generation that had used the files.
    pub generation: Generation,
    /// The space's [`volumes_reset_at`](struct@Space) under which it had these files.
    pub files_of: Placement,
    /// The size in bytes of each directory tree: `home`, or `volumes/` and a name.
    pub roots: BTreeMap<String, u64>,
    /// The number of files.
    pub files: u64,
    /// The growth of the repository, in bytes.
    pub added: u64,
    /// The reasons why the snapshot is incomplete, such as the names of unreadable files.
    pub problems: Vec<String>,
    /// Whether this is the last good snapshot before the files were replaced or halved.
    pub protected: bool,
    /// When retention marked the snapshot for removal.
    pub marked: Option<Timestamp>,
    /// The missing parts of an incomplete snapshot. Older versions do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<Box<SnapshotGaps>>,
    /// The owner of the space at that time; `None` in snapshots of releases up to 0.2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Id<User>>,
    /// Whether these archived files differ from those with which a recovery has continued the space.
    #[serde(default, skip_serializing_if = "is_default")]
    pub newer_work: bool,
    /// Whether the writer knew of such a recovery, and has compared the files. Releases up to 0.3 do not record it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compared: bool,
    /// Whether these archived files have made way for others within their term. They are not its last files, and can be
    /// only some of its volumes. Releases up to 0.4 do not record it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub superseded: bool,
    /// The [shares](Space::numbered_shares) that the writer knew before it read the first file. Backups of archives, and
    /// those of releases up to 0.4, have none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub guests: BTreeMap<Id<User>, u64>,
    /// The volumes that keep a share out of `guests`, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_files: Option<Box<OldFiles>>,
    /// Whether the store or the keeper has lost a part of the snapshot, or all of it. A later backup can bring that back.
    #[serde(default, skip_serializing_if = "is_default")]
    pub damaged: bool,
}

/// The unused volumes and previous changes in a [`Snapshot`] that a guest has not had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldFiles {
    /// The names of these volumes.
    pub volumes: BTreeSet<String>,
    /// The shares that gave access to all other trees of the snapshot.
    pub other_guests: BTreeMap<Id<User>, u64>,
}

/// The missing parts of a [`Snapshot`]. Paths begin with that of a tree, and need not be UTF-8.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SnapshotGaps {
    /// The files, directories and trees that could not be read to their end.
    pub missing: BTreeSet<Bytes>,
    /// The directories below which further entries are missing, too many to list.
    pub partial: BTreeSet<Bytes>,
    /// Whether trees of the space had disappeared from the engine.
    pub lost_trees: bool,
    /// Whether files changed while they were read, so that they are not from one moment.
    pub changing_files: bool,
    /// The snapshot from which the space got these files. The snapshots in between have other files.
    pub restored_from: Option<SnapshotRef>,
    /// Whether a backup command of the template has failed; `None` in snapshots of releases up to 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_command: Option<bool>,
    /// Whether the template's command `before` has prepared the files, for example by writing a dump.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_prepared: bool,
}

impl Snapshot {
    /// Returns whether every file was read, and every command of the template succeeded.
    pub fn is_complete(&self) -> bool {
        self.problems.is_empty()
    }

    /// Returns whether the snapshot is complete, and is not known to have lost any data since.
    pub fn is_intact(&self) -> bool {
        self.is_complete() && !self.damaged
    }

    /// Returns the size of all files in bytes.
    pub fn bytes(&self) -> u64 {
        self.roots.values().fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }
}

/// One server's record about its backups of a space. It outlives the space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceBackups {
    /// The snapshots, in the order in which they were written.
    pub snapshots: Vec<Snapshot>,
    /// The last [`backup_request`](struct@Space) that has a result.
    pub served: u64,
    /// The last generation whose files were backed up after it had ended. Each of the `edits` resets it.
    pub ended: Generation,
    /// The archives that releases up to 0.4 have backed up or queued. Those cannot read a record without this field.
    pub archives: Vec<String>,
    /// The queue of those releases: the generation that has used archives together, and their names.
    pub queued: Vec<(Generation, Vec<String>)>,
    /// The start of the last backup that reached its end, even if it found no volume.
    pub checked: Timestamp,
    /// The last attempt, if it must be repeated.
    pub failure: Option<BackupFailure>,
    /// Whether the template's command after a backup still has to run.
    pub after_due: bool,
    /// The server that gets new snapshots while the cluster has no backup store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeper: Option<ServerId>,
    /// When the keeper was chosen, returned, or lost the newest snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeper_since: Timestamp,
    /// The present and earlier keepers that have not answered this server for a while.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub away_keepers: BTreeSet<ServerId>,
    /// The keepers that have failed since the last backup, in the order of their last failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_keepers: Vec<ServerId>,
    /// The number of attempts in a row that have failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: u32,
    /// Whether the last backup found no volume, and so wrote no snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub found_no_files: bool,
    /// The room that a backup has lacked on a keeper, until one fits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
    /// The number of times that users have changed the files without a start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub edits: u64,
    /// When one of the `edits` has outdated the newest snapshot, which had all files until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated: Option<Timestamp>,
    /// The engine's ids of the volumes that the space had at its last backup. Older versions do not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<BTreeSet<Uuid>>,
    /// The last backup that has run the template's commands, and has reached its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<BackupCommands>,
    /// The last snapshot of a deleted space, once this server has read all of it from the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_back: Option<SnapshotRef>,
}

/// A run of the template's commands around a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupCommands {
    /// The start of that backup.
    pub time: Timestamp,
    /// Whether one of them has failed.
    pub has_failed: bool,
}

/// A backup that does not fit on a keeper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortage {
    /// The keeper.
    pub keeper: ServerId,
    /// The number of bytes that the backup would add there.
    pub need: u64,
    /// The number of bytes that the keeper would have to free.
    pub missing: u64,
    /// The spaces whose history on the keeper would make that room. Their homes drop it.
    pub donors: BTreeSet<Id<Space>>,
    /// When the request to the donors ends, and the home may choose others.
    pub review: Timestamp,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl SpaceBackups {
    /// The kind of the subjects of these records. No document has this kind.
    pub const KIND: Kind = Kind::new("space-backups");

    /// Returns the subject of the records about a space, and of its [`BackupProgress`].
    pub fn subject(space: Id<Space>) -> DocId {
        DocId { kind: Self::KIND, uuid: space.uuid() }
    }

    /// Returns the keeper, unless it is away.
    pub fn present_keeper(&self) -> Option<ServerId> {
        self.keeper.filter(|keeper| !self.away_keepers.contains(keeper))
    }
}

/// A backup that did not reach its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The end of the attempt, by its server's clock.
    pub time: Timestamp,
    /// The cause, for users.
    pub cause: String,
}

/// The presence of a server that is backing up a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The number of files listed so far.
    pub files: u64,
    /// The number of bytes read so far. Unchanged files are not read.
    pub bytes: u64,
}
