//! Backups of the files of a space.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The backups of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceBackups {
    /// The backups, newest first.
    pub backups: Vec<SpaceBackup>,
    /// Why the space gets no new backups; null if it does.
    pub disabled: Option<String>,
    /// Whether a requested backup has no result yet.
    pub requested: bool,
    /// The progress of a running backup, for users.
    pub progress: Option<String>,
    /// Why the last attempt failed; null if it did not.
    pub failure: Option<String>,
}

/// One backup of the home directory and the volumes of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceBackup {
    /// The id, which is also that of restic's snapshot.
    pub id: String,
    /// The name of the restic repository.
    pub repository: String,
    /// The name of the server that keeps the backup; null if it is in the backup store.
    #[serde(default)]
    pub keeper: Option<String>,
    /// When the backup began.
    pub time: String,
    /// What led to it: `changed`, `scheduled`, `requested`, `before-restore`, `stopped`, `deleted` or `archived`.
    pub reason: String,
    /// The number of files.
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
}

impl SpaceBackup {
    /// Returns the main reason why the backup stays, for a table.
    pub fn kept(&self) -> &str {
        self.kept_as.first().map_or("expiring", String::as_str)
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

/// The files of a backup to restore, and the space that gets them. It has at most one of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// The name of a new space, which is started. By default, the backup's own space gets the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// One file or directory to put back into the running space. Files that the backup lacks stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The names of the only volumes to replace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The only service whose volumes are replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
}
