//! Backups of the cluster's data, and the drills that test them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of the cluster's backups. Times are in the form of RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterBackups {
    /// The address of the object store; null if backups are not set up.
    pub store: Option<String>,
    /// When backups and drills run.
    pub schedule: BackupSchedule,
    /// The public age keys that backups are encrypted for, each with its label.
    pub recipients: BTreeMap<String, String>,
    /// The time of the newest backup.
    pub last_backup: Option<String>,
    /// Whether a requested backup is not complete yet.
    pub backup_pending: bool,
    /// Whether a requested drill has not ended yet.
    pub drill_pending: bool,
    /// The complete backups, newest first. A restore can also go to any time between them.
    pub points: Vec<RestorePoint>,
    /// The last drills, newest first.
    pub drills: Vec<DrillResult>,
    /// The servers that cannot use the store, each with the reason.
    pub errors: BTreeMap<String, String>,
    /// The cause and the remedy, if a server cannot read what another one has written to the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_shared: Option<String>,
}

/// When backups and drills run. In a request, a missing field keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupSchedule {
    /// Seconds between two backups of the changes.
    #[serde(default, deserialize_with = "crate::spelling::seconds")]
    pub log_interval: Option<u64>,
    /// Seconds between two backups of everything.
    #[serde(default, deserialize_with = "crate::spelling::seconds")]
    pub base_interval: Option<u64>,
    /// Seconds between two drills. With 0, there are none, and no server can open new backups.
    #[serde(default, deserialize_with = "crate::spelling::seconds")]
    pub drill_interval: Option<u64>,
    /// The number of days for which all backups are kept.
    #[serde(default, deserialize_with = "crate::spelling::days")]
    pub keep_days: Option<u64>,
    /// The number of weeks for which one backup each is kept.
    pub keep_weeks: Option<u64>,
    /// The number of months for which one backup each is kept.
    pub keep_months: Option<u64>,
    /// The longest acceptable time to restore (RTO), in seconds.
    #[serde(default, deserialize_with = "crate::spelling::seconds")]
    pub rto_goal: Option<u64>,
    /// The most work that a disaster may cost (RPO), in seconds.
    #[serde(default, deserialize_with = "crate::spelling::seconds")]
    pub rpo_goal: Option<u64>,
}

/// A complete backup of the cluster's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePoint {
    /// When the backup began.
    pub time: String,
    /// The size in the store, in bytes.
    pub size: u64,
    /// Whether a drill has restored it.
    pub tested: bool,
}

/// The result of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillResult {
    /// When the drill began.
    pub time: String,
    /// Whether everything came back.
    pub passed: bool,
    /// What came back, or why the drill failed.
    pub summary: String,
    /// The time to restore (RTO), in milliseconds.
    pub rto_ms: Option<u64>,
    /// The longest time for which an edit was in no backup (RPO), in milliseconds.
    pub rpo_ms: Option<u64>,
}
