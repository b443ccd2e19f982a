//! Imports another data directory of the cluster.

use std::{collections::BTreeMap, path::Path};

use knot_core::{
    id::Id,
    model::Server,
    net::identity::{self, Identity},
    replica::Replica,
    store::sqlite::SqliteStore,
};

use super::{DATABASE, OpenError, protect};
use crate::control::Import;
use knot_core::with_causes;

/// Merges everything that another data directory of the cluster holds and this server does not, and
/// makes that directory private.
///
/// It opens the other database as a server does at its start. So it migrates an old one, but edits none of its
/// documents.
///
/// # Errors
/// `dir` is not such a directory, or cannot be read. What was merged before a failure stays.
pub(super) async fn import(
    identity: &Identity,
    replica: &Replica,
    data: &Path,
    dir: &Path,
) -> Result<Import, String> {
    check(identity, data, dir)?;
    let path = dir.to_owned();
    let opened = tokio::task::spawn_blocking(move || {
        let store = SqliteStore::open(&path.join(DATABASE))?;
        protect(&path)?;
        Ok::<_, OpenError>(store)
    });
    let opened = opened.await.map_err(|error| error.to_string())?;
    let other = opened.map_err(|error| with_causes(&error))?;
    let before = servers(replica);
    let done = replica.import(Box::new(other)).await.map_err(|error| with_causes(&error))?;
    let after = servers(replica);
    let removed = before.into_iter().filter(|(id, _)| !after.contains_key(id));
    let removed: Vec<_> = removed.map(|(_, name)| name).collect();
    tracing::info!(
        dir = %dir.display(),
        documents = done.documents,
        changed = done.changed,
        deleted = done.deleted,
        damaged = done.damaged,
        ?removed,
        "data directory imported"
    );
    let (documents, changed) = (done.documents, done.changed);
    Ok(Import { documents, changed, deleted: done.deleted, damaged: done.damaged, removed })
}

fn servers(replica: &Replica) -> BTreeMap<Id<Server>, String> {
    let servers = replica.list::<Server>();
    servers.iter().map(|server| (server.id(), server.name.clone())).collect()
}

fn check(identity: &Identity, data: &Path, dir: &Path) -> Result<(), String> {
    let path = dir.display();
    let real = |path: &Path| {
        let failed = |error| format!("cannot read {}: {error}", path.display());
        path.canonicalize().map_err(failed)
    };
    if real(dir)? == real(data)? {
        return Err(format!("{path} is this server's own data directory: nothing to import"));
    }
    let other = Identity::load(dir).map_err(|error| match error {
        identity::Error::Missing(_) => format!(
            "{path} has no file `identity`, which names the database's cluster: add the one that \
             was used with this database"
        ),
        error => with_causes(&error),
    })?;
    if other.cluster != identity.cluster {
        return Err(format!(
            "{path} belongs to another cluster: only data directories of this cluster can be imported"
        ));
    }
    // `SqliteStore::open` would create a missing database.
    if !dir.join(DATABASE).exists() {
        return Err(format!("{path} has no database ({DATABASE})"));
    }
    Ok(())
}
