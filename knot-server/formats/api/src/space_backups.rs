//! Backups of the files of a space.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The backups of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceBackups {
    /// The backups and the files that were set aside, newest first.
    pub backups: Vec<SpaceBackup>,
    /// Why the space gets no new backups; null if it does.
    pub disabled: Option<String>,
    /// Whether a requested backup has no result yet.
    pub requested: bool,
    /// The progress of a running backup, for users.
    pub progress: Option<String>,
    /// Why the last attempt failed; null if it did not.
    pub failure: Option<String>,
    /// The `engine_id` of each volume or home directory that was removed from this list, until its server has deleted it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleting: Vec<String>,
}

/// One backup of the home directory and the volumes of a space, or one set of files that it has set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceBackup {
    /// The id. For a backup, it is also that of restic's snapshot.
    pub id: String,
    /// The name of the restic repository; empty for files that were set aside.
    pub repository: String,
    /// The name of the server that keeps the backup; null if it is in the backup store.
    #[serde(default)]
    pub keeper: Option<String>,
    /// When the backup began, or the files were set aside; empty if that is unknown.
    pub time: String,
    /// What led to it: `changed`, `scheduled`, `requested`, `before-restore`, `stopped`, `deleted` or `archived`. For
    /// files that were set aside: `restored`, `moved`, `recovered`, `created-twice`, `emptied`, `replaced`, `undeclared`,
    /// `deleted` or `unknown`.
    pub reason: String,
    /// The number of files; 0 for files that were set aside.
    pub files: u64,
    /// The size of all files.
    pub size: u64,
    /// The size of the data that the repository did not have before.
    pub added: u64,
    /// Whether every file was read, and the template's commands succeeded.
    pub complete: bool,
    /// Why the backup is incomplete. Empty for callers who may not enter the space.
    pub problems: Vec<String>,
    /// Why the backup stays, such as `latest` or `daily`. Without a reason, it is about to be removed.
    #[serde(default)]
    pub kept_as: Vec<String>,
    /// Why the caller cannot open the backup now, although the caller may enter the space.
    #[serde(default)]
    pub refusal: Option<String>,
    /// Whether it has work that a recovery or an undelete has missed, and that the owner has not fetched or dismissed.
    #[serde(default)]
    pub newer_work: bool,
    /// The files that were set aside on the server `keeper`; null for a backup.
    #[serde(default)]
    pub set_aside: Option<SetAside>,
}

/// Volumes and a home directory that a space has used together, and no longer uses. They stay until a user removes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SetAside {
    /// The volumes, and the home directory.
    pub volumes: Vec<AsideVolume>,
    /// The id of a backup with the same files.
    pub backup: Option<String>,
    /// Whether the next start of the space takes some of them back.
    pub requested: bool,
}

impl SetAside {
    /// Returns whether these are unused volumes.
    pub fn is_unused(&self) -> bool {
        self.volumes.iter().any(|one| one.unused)
    }

    /// Returns the names of the volumes, for a table.
    pub fn names(&self) -> String {
        Vec::from_iter(self.volumes.iter().map(|one| one.name.as_str())).join(", ")
    }

    /// Returns the names of what a restore replaces. It is empty if users must choose a volume first.
    pub fn replaced(&self) -> String {
        // A home directory or an attached volume returns to its own place.
        let names = self.volumes.iter().filter_map(|one| match one.targets.is_empty() {
            true => Some(one.name.as_str()),
            false => one.target.as_deref(),
        });
        Vec::from_iter(names).join(", ")
    }

    /// Returns whether users can restore a part of the files, or put them into another volume.
    pub fn has_choice(&self) -> bool {
        let has_parts = self.volumes.len() > 1;
        self.volumes.iter().any(|one| one.targets.iter().any(|to| has_parts || !one.suggests(to)))
    }
}

/// A volume or a home directory that was set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AsideVolume {
    /// The name of the volume, or `home directory`.
    pub name: String,
    /// Its name on the engine.
    pub engine_id: String,
    /// The size of its files; null until its server has measured that.
    pub size: Option<u64>,
    /// The service that has used it last; empty if there is none.
    pub service: String,
    /// Whether it is an unused volume, which moves with its space and is in its backups.
    pub unused: bool,
    /// The volume that gets its files unless a restore names another one.
    pub target: Option<String>,
    /// All volumes that can get its files.
    pub targets: Vec<String>,
}

impl AsideVolume {
    /// Returns whether a volume is its `target`.
    pub fn suggests(&self, name: &str) -> bool {
        self.target.as_deref() == Some(name)
    }
}

impl SpaceBackup {
    /// Returns the main reason why the backup stays, for a table.
    pub fn kept(&self) -> &str {
        self.kept_as.first().map_or("expiring", String::as_str)
    }

    /// Returns the size for users.
    pub fn size_label(&self) -> String {
        let mut volumes = self.set_aside.iter().flat_map(|set| &set.volumes);
        match volumes.any(|one| one.size.is_none()) {
            true => "unknown".to_owned(),
            false => crate::size(self.size),
        }
    }
}

/// The versions of a file or a directory in the backups of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupVersions {
    /// The versions, newest first.
    pub versions: Vec<BackupVersion>,
}

/// One version of a file or a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupVersion {
    /// The id of the last backup that has it.
    pub backup: String,
    /// When that backup began.
    pub time: String,
    /// The file or the directory.
    pub entry: BackupEntry,
}

/// One page of a directory in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDirectory {
    /// The id of the backup.
    pub backup: String,
    /// The entries, sorted by name.
    pub entries: Vec<BackupEntry>,
    /// The value of `offset` for the next page; null on the last page.
    pub next: Option<usize>,
}

/// An entry of a directory in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupEntry {
    /// The name. Backslashes, control characters and invalid UTF-8 are escaped, as in `\xff`.
    pub name: String,
    /// The type: `directory`, `file`, `symlink` or `fifo`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The size of a file.
    pub size: Option<u64>,
    /// The target of a symbolic link, escaped like the name.
    pub target: Option<String>,
    /// The time of the last modification; null if there is none.
    pub modified: Option<String>,
}

/// The files of a backup to restore, and the space that gets them. It has at most one of `path`, `volumes` and `service`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// The name of a new space, which is started. By default, the backup's own space gets the files. With `path`, the new
    /// space gets the whole volume that has it. A repository's space always gets the checkout too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// One file or directory to put back into the running space. Files that the backup lacks stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether to delete those files instead. It needs a `path` in a volume, and no `name`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete: bool,
    /// The names of the only volumes to replace. For files that were set aside, `OLD=NEW` gives them to another volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The only service whose volumes are replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
}

/// The restore that undoes the restore of a path. It has the same `path`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoRestore {
    /// The id of the backup with the replaced files.
    pub backup: String,
    /// The value of `delete`. It is false outside volumes, where files that the restore has added stay.
    pub delete: bool,
}
