//! Copies a running node into a directory.

use std::{fs, path::Path};

use super::{
    Node,
    completeness::Data,
    database,
    directory::{Directory, RESTORED, failed, of_identity},
};
use crate::{
    error::Error,
    file,
    net::{contact::Status, known_peers},
    replica::{self, Cut, Delta, Replica},
    sync::Updates,
};

/// The number of documents in one commit of the copy. Edits wait while the store reads them.
const DOCUMENTS_PER_STEP: usize = 64;
/// The number of tombstones or records in one commit of the copy.
const ITEMS_PER_STEP: usize = 4_096;
/// The number of cuts to copy while edits continue. Each has less to copy than the one before.
const MAX_CUTS: usize = 3;

impl Node {
    /// Copies this node into a new or empty directory, while edits continue. The copy has a state that this node
    /// had during the call, and the node's keys. To restore the node, put the copy in place of its directory.
    /// Never run both.
    ///
    /// # Errors
    /// The directory is not empty or cannot be written, or the node stops or is [catching up](Status::CatchingUp). An
    /// incomplete copy does not open.
    pub async fn backup(&self, directory: impl AsRef<Path>) -> Result<(), Error> {
        if self.completeness.now() == Data::Partial {
            return Err(Error::NotCurrent(Status::CatchingUp));
        }
        let path = directory.as_ref();
        if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::NotEmpty(path.to_owned()));
        }
        let directory = Directory::lock(path.to_owned()).await?;
        let (me, schema, database) =
            (self.id(), self.replica.schema().clone(), directory.database());
        let open =
            move || replica::Service::start(me, schema, Box::new(database::open(&database)?));
        let opened = tokio::task::spawn_blocking(open).await;
        let (service, copy) = opened.map_err(|error| failed(path)(error.into()))??;
        copy.make_mirror();
        let copied = copy_all(&self.replica, &copy).await;
        service.stop().await;
        copied?;
        known_peers::save(path, &known_peers::current(&self.replica)).map_err(failed(path))?;
        if self.is_removed() {
            file::replace(&directory.removal_marker(), &[]).map_err(failed(path))?;
        }
        directory.mark(RESTORED)?;
        // Last, because a database without an identity does not open.
        self.identity.save(path).map_err(of_identity)
    }
}

/// Copies one state. If an erasure removes a document before it is read, only a later state can be complete.
async fn copy_all(from: &Replica, to: &Replica) -> Result<(), Error> {
    let mut copied = Cut::default();
    for _ in 0..MAX_CUTS {
        let cut = from.cut();
        if copy_delta(cut.since(&copied), from, to).await? {
            return Ok(());
        }
        copied = cut;
    }
    Ok(to.merge(from.export_at_once(copied).await?).await?)
}

/// Returns whether all documents could still be read.
async fn copy_delta(delta: Delta, from: &Replica, to: &Replica) -> Result<bool, Error> {
    let Delta { documents, tombstones, records } = delta;
    for part in records.chunks(ITEMS_PER_STEP) {
        to.merge(Updates { records: part.to_vec(), ..Updates::default() }).await?;
    }
    for part in tombstones.chunks(ITEMS_PER_STEP) {
        to.merge(Updates { tombstones: part.to_vec(), ..Updates::default() }).await?;
    }
    let mut is_complete = true;
    for part in documents.chunks(DOCUMENTS_PER_STEP) {
        let changes = from.export(part).await?;
        is_complete &= changes.iter().all(|one| !one.changes.is_empty());
        to.merge(Updates { changes, ..Updates::default() }).await?;
    }
    Ok(is_complete)
}
