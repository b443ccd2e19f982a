//! Marks the data directory of a server that was removed from its cluster. Without the marker, the
//! server would accept writes again after a restart, since no member talks to it any longer.

use std::{fs, io, path::Path};

use knot_core::{
    file,
    net::{ClusterStatus, Net},
};
use knot_facts::disk::blocking;
use tokio::task::JoinHandle;

use super::OpenError;

/// Name of the marker in the data directory.
const FILE: &str = "removed.json";

/// Restores the removal that an earlier run learned of, and writes the marker as soon as this run
/// learns of one. The task ends with the network.
pub fn watch(dir: &Path, net: &Net) -> JoinHandle<()> {
    let path = dir.join(FILE);
    if let Ok(text) = fs::read(&path) {
        // A marker that cannot be parsed still means that the server was removed.
        net.restore_cluster_status(serde_json::from_slice(&text).unwrap_or(ClusterStatus::Removed));
    }
    let mut status = net.cluster_status();
    tokio::spawn(async move {
        let is_removed = |now: &_| !matches!(now, ClusterStatus::Member | ClusterStatus::Replaced);
        let Ok(now) = status.wait_for(is_removed).await.map(|now| *now) else {
            return;
        };
        if let Err(error) = write(&path, now) {
            tracing::warn!(path = %path.display(), %error, "cannot write the removal marker: \
                after a restart, this server accepts writes until it learns of its removal again");
        }
    })
}

/// Marks the old disk of a restored server. Its run ends at once, so it cannot leave this to [`watch`].
pub fn mark_replaced(dir: &Path) -> Result<(), OpenError> {
    write(&dir.join(FILE), ClusterStatus::Replaced).map_err(OpenError::file(dir))
}

fn write(path: &Path, status: ClusterStatus) -> io::Result<()> {
    let bytes = serde_json::to_vec(&status)?;
    blocking(|| file::replace(path, &bytes))
}

/// Whether the server of this data directory knows that it was removed from its cluster.
pub(super) fn is_removed(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Deletes the marker, because the server is a member again.
///
/// # Errors
/// The file cannot be deleted.
pub fn remove(dir: &Path) -> io::Result<()> {
    file::remove(&dir.join(FILE))
}
