//! The cluster's settings for backups.

use crate::{id::Id, sealing::Sealed};

crate::entity! {
    /// Where the cluster stores its backups, who can open them, and how often it writes and tests
    /// them. There is only one, with the id [`BackupSettings::id`].
    pub struct BackupSettings("backups", 1) {
        /// The URL of the object store with its options, as JSON; empty if backups are off. One
        /// value, so that no merge sends the credentials of one store to another.
        store: Field<Sealed>,
        /// The public age keys that backups of cluster data are encrypted for, each with a label.
        recipients: Map<String, String> [RemovalWins],
        /// The secret age key with which servers open backups for drills.
        /// It opens the cluster data, which every server holds anyway.
        drill_key: Field<Sealed>,
        /// The passwords of the volume repositories. New backups use the one with the largest name.
        /// None is ever removed, because older repositories need it.
        volume_keys: Map<String, Sealed>,
        /// Seconds between two backups of the changes.
        log_interval: Field<u64>,
        /// Seconds between two backups of everything.
        base_interval: Field<u64>,
        /// Seconds between two drills. With 0, there are none, and no server can open new backups.
        drill_interval: Field<u64>,
        /// The number of days for which all restore points are kept.
        keep_days: Field<u64>,
        /// The number of weeks for which one restore point each is kept.
        keep_weeks: Field<u64>,
        /// The number of months for which one restore point each is kept.
        keep_months: Field<u64>,
        /// The longest acceptable time to restore (RTO), in seconds.
        rto_goal: Field<u64>,
        /// The most work that a disaster may cost (RPO), in seconds.
        rpo_goal: Field<u64>,
        /// Raising this number requests a backup of everything.
        base_request: Field<u64> [LargestWins],
        /// Raising this number requests a drill.
        drill_request: Field<u64> [LargestWins],
    }
}

impl BackupSettings {
    /// Returns the id of the only document of this type.
    pub fn id() -> Id<Self> {
        Id::from_natural_key(&[b"backup settings"])
    }
}
