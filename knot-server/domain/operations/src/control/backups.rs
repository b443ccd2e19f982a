//! Requests about the cluster's backups, and the reply to them.

use std::collections::BTreeMap;

use knot_api::{BackupSchedule, ClusterBackups};
use knot_backups::{
    bucket::Location,
    cuts::{Kit, status::Drill},
};
use serde::{Deserialize, Serialize};

/// A request about the cluster's backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupRequest {
    /// Change nothing.
    Show,
    /// Use this store, and encrypt for these public keys too. Each has a label.
    SetUp(Location, BTreeMap<String, String>),
    /// No longer encrypt for the key with this label or public part.
    RemoveKey(String),
    /// Replace the keys that servers have.
    RotateKeys,
    /// Change the schedule.
    Schedule(BackupSchedule),
    /// Request a backup of everything.
    Now,
    /// Delete the backups that the schedule no longer keeps.
    Prune,
    /// Publish the result of a drill.
    RecordDrill(Drill),
}

/// The backups after a [`BackupRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReply {
    /// Their state.
    pub state: ClusterBackups,
    /// The keys that the server has for them.
    pub kit: Kit,
    /// The number of bytes that the request has deleted.
    pub freed: u64,
}
