//! Finds the backup from which a space would be recovered.

use knot_backups::volumes::catalogue;
use knot_core::{
    model::{Snapshot, Source, Space},
    replica::{Doc, Replica},
};

/// Returns the snapshot that is closest to the current files of a space. It is that of another space
/// if this one was restored from it, and has no backup since.
pub fn last_backup(replica: &Replica, space: &Doc<Space>) -> Option<Snapshot> {
    catalogue::latest(replica, space.id()).or_else(|| {
        let Source::Snapshot(source) = &space.fill.source else { return None };
        catalogue::all(replica).into_iter().find(|snapshot| snapshot.reference == *source)
    })
}
