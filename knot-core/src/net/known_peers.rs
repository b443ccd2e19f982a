//! A copy of the members' addresses and keys outside the database.
//!
//! Without it, a server would accept no peer before its first synchronisation, or after it has lost
//! its database. The cluster CA cannot help: removed servers have its key too.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::keys::KeyFingerprint;
use crate::{file, id::ServerId, model::Server, replica::Replica};

/// Name of the file in the data directory.
pub const FILE_NAME: &str = "members.json";

/// How often to repeat a write that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A member of the cluster, as [`Net::introduce_at`](super::Net::introduce_at) needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KnownPeer {
    /// The id of the server.
    pub id: ServerId,
    /// Its address: `HOST:PORT`.
    pub address: String,
    /// The keys that it may present.
    pub keys: Vec<KeyFingerprint>,
}

/// Returns the members in the file, which may include this server. Without a file, there are none.
///
/// # Errors
/// The file cannot be read.
pub fn load(data_dir: &Path) -> io::Result<Vec<KnownPeer>> {
    match fs::read(data_dir.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// Writes the file, unless it already lists exactly these members.
///
/// # Errors
/// The file cannot be written.
pub fn save(data_dir: &Path, members: &[KnownPeer]) -> io::Result<()> {
    if load(data_dir).is_ok_and(|saved| saved == members) {
        return Ok(());
    }
    file::replace(&data_dir.join(FILE_NAME), &serde_json::to_vec_pretty(members)?)
}

/// Returns the members in the database, including this server.
pub fn current(replica: &Replica) -> Vec<KnownPeer> {
    let servers = replica.list::<Server>().into_iter().filter(|server| server.key.is_some());
    let members = servers.map(|server| KnownPeer {
        id: ServerId(server.id().uuid()),
        address: server.quic.clone(),
        keys: server.accepted().into_iter().collect(),
    });
    members.collect()
}

/// Keeps the file equal to the database, until the future is dropped. Call it only once the database
/// has the documents of the members.
pub async fn follow(data_dir: PathBuf, replica: Replica) {
    let (_, mut changes) = replica.watch_all::<Server>();
    loop {
        let (dir, members) = (data_dir.clone(), current(&replica));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&dir, &members)).await {
            tracing::warn!(%error, "cannot save the list of members");
        }
        tokio::time::timeout(RETRY_INTERVAL, changes.next()).await.ok();
    }
}
