//! A copy of the members' addresses and keys outside the database. Without it, a server that has lost
//! its database would accept no peer. The cluster CA cannot help: removed servers have its key too.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use knot_core::{KeyFingerprint, id::ServerId, model::Server, replica::Replica};
use serde::{Deserialize, Serialize};

use super::{OpenError, notes::Note};

/// How often to repeat a write that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) id: ServerId,
    /// `HOST:PORT`.
    pub(crate) address: String,
    pub(crate) keys: Vec<KeyFingerprint>,
}

impl Note for Vec<Member> {
    const FILE: &str = "members.json";
}

/// Returns the members in the file, except this server.
pub(crate) fn peers(dir: &Path, me: ServerId) -> Result<Vec<Member>, OpenError> {
    let members = Vec::<Member>::read(dir)?.unwrap_or_default();
    Ok(members.into_iter().filter(|member| member.id != me).collect())
}

/// Writes the file, unless it already lists exactly these members.
pub(crate) fn save(dir: &Path, members: Vec<Member>) -> Result<(), OpenError> {
    if Vec::read(dir).is_ok_and(|saved| saved.as_ref() == Some(&members)) {
        return Ok(());
    }
    members.write(dir)
}

/// Returns the members in the database.
pub(crate) fn current(replica: &Replica) -> Vec<Member> {
    let servers = replica.list::<Server>().into_iter().filter(|server| server.key.is_some());
    let members = servers.map(|server| Member {
        id: ServerId(server.id().uuid()),
        address: server.quic.clone(),
        keys: server.accepted().into_iter().collect(),
    });
    members.collect()
}

/// Keeps the file up to date, until the future is dropped.
pub(crate) async fn follow(dir: PathBuf, replica: Replica) {
    let (_, mut changes) = replica.watch_all::<Server>();
    loop {
        let (dir, members) = (dir.clone(), current(&replica));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&dir, members)).await {
            tracing::warn!(%error, "cannot save the list of members");
        }
        tokio::time::timeout(RETRY_INTERVAL, changes.next()).await.ok();
    }
}
