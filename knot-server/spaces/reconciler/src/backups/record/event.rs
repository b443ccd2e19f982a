//! The events that change the record about the backups of a space.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{clock::Timestamp, generation::Generation, id::ServerId, model::SnapshotRef};
use knot_records::{AsideSet, BackupCommands, BackupReason, Shortage, Snapshot, SpaceBackups};
use uuid::Uuid;

/// Something that has happened to the backups of a space on this server.
pub(crate) enum Event {
    /// The template's first command is about to run.
    CommandsBegan { has_second: bool },
    /// The template's second command has run.
    CommandsEnded,
    /// A backup has ended, with or without success.
    Attempted(Box<Attempt>),
    /// A backup has failed, because it does not fit on its keeper.
    DidNotFit(Box<Attempt>, Shortage),
    /// A backup with this reason has only measured its size, and would fit on the keeper.
    RoomFound(BackupReason),
    /// A user changes the files without a start. Generation `last` has used them last.
    Edited { last: Generation },
    /// The space has these volumes, and an older version has not recorded those of its last backup.
    VolumesListed(BTreeSet<Uuid>),
    /// The home has chosen a keeper, or has found which of its present and earlier keepers are `away`.
    KeeperChosen { keeper: Option<ServerId>, away: BTreeSet<ServerId> },
    /// The files have become archives, and others take their place.
    FilesReplaced,
    /// The space was undeleted, and its files had this record.
    Inherited(Box<SpaceBackups>),
    /// Retention has judged these snapshots. Each has the time of its mark for removal, if it has a mark.
    Judged(BTreeMap<SnapshotRef, Option<Timestamp>>),
    /// These snapshots were `due` for removal from the store, which has deleted the `removed` ones.
    Expired { due: Vec<SnapshotRef>, removed: BTreeSet<SnapshotRef> },
    /// The server has removed these snapshots from keepers.
    Trimmed(BTreeSet<SnapshotRef>),
    /// These backups of archives are on keepers that are drained, and the space has another one.
    Leaving(BTreeSet<SnapshotRef>),
    /// Keepers have lost these snapshots.
    Lost(BTreeSet<SnapshotRef>),
    /// An audit has found that these snapshots lack data, or are missing from the store.
    Damaged(BTreeSet<SnapshotRef>),
    /// The server has read all of this snapshot from its repository.
    ReadBack(SnapshotRef),
    /// These snapshots have all their data again.
    Healed(BTreeSet<SnapshotRef>),
}

impl Event {
    /// Returns whether the event is the end of a backup of archives.
    pub(super) fn is_about_archives(&self) -> bool {
        match self {
            Self::Attempted(one) | Self::DidNotFit(one, _) => one.reason == BackupReason::Archived,
            Self::RoomFound(reason) => *reason == BackupReason::Archived,
            _ => false,
        }
    }

    /// Returns the event that records the marks of these snapshots.
    pub(crate) fn judged(snapshots: Vec<Snapshot>) -> Self {
        let mut marks = BTreeMap::new();
        marks.extend(snapshots.into_iter().map(|one| (one.reference, one.marked)));
        Self::Judged(marks)
    }
}

/// One backup, and its result.
#[derive(Clone, Default)]
pub(crate) struct Attempt {
    pub(crate) reason: BackupReason,
    pub(crate) began: Timestamp,
    /// The space's last request for a backup, at the beginning.
    pub(crate) request: u64,
    /// The set, if this is a backup of archives.
    pub(crate) archives: Option<AsideSet>,
    /// The last generation that has used the files, if it had ended.
    pub(crate) ended: Option<Generation>,
    /// The record's number of edits, at the beginning.
    pub(crate) edits: u64,
    /// The volumes of the space, at the beginning.
    pub(crate) volumes: Option<BTreeSet<Uuid>>,
    /// The run of the template's commands, if the backup had one.
    pub(crate) commands: Option<BackupCommands>,
    /// The new snapshot. An interrupted backup can have one, and a space without volumes has none.
    pub(crate) snapshot: Option<Snapshot>,
    /// Why the backup must be repeated.
    pub(crate) failure: Option<String>,
    /// The keeper, if it has caused the failure.
    pub(crate) failed_keeper: Option<ServerId>,
}
