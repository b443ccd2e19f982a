//! Copies a running node into a directory.

use std::{fs, path::Path};

use tokio::sync::oneshot;

use super::{
    Node,
    completeness::Data,
    database,
    directory::{DATABASE, Directory, LOCK, RESTORED, failed, of_identity},
};
use crate::{
    error::Error,
    file,
    net::{contact::Status, identity, known_peers},
    replica::{self, Cut, Delta, Replica},
    sync::Updates,
};

/// The number of documents in one commit of the copy. Edits wait while the store reads them.
const DOCUMENTS_PER_STEP: usize = 64;
/// The number of tombstones or records in one commit of the copy.
const ITEMS_PER_STEP: usize = 4_096;
/// The number of cuts to copy while edits continue. Each has less to copy than the one before.
const MAX_CUTS: usize = 3;
/// Exists while a backup is incomplete, so that the next one may replace its files.
const UNFINISHED: &str = "unfinished-backup";

impl Node {
    /// Copies this node into a new or empty directory, while edits continue. The copy has a state that this node
    /// had during the call, and the node's keys. To restore the node, put the copy in place of its directory.
    /// Never run both.
    ///
    /// The copy never has half of a batch that this node wrote. A copy from before a second member
    /// joined opens as `OnlyMember`, not as `Restored`. The copy of a member that was removed or
    /// replaced can only be read.
    ///
    /// # Errors
    /// The directory is not empty or cannot be written, or the node stops or is [catching up](Status::CatchingUp). An
    /// incomplete copy does not open, and the next call replaces it.
    pub async fn backup(&self, directory: impl AsRef<Path>) -> Result<(), Error> {
        if self.completeness.now() == Data::Partial {
            return Err(Error::NotCurrent(Status::CatchingUp));
        }
        let path = directory.as_ref();
        check_free(path)?;
        let directory = Directory::lock(path.to_owned()).await?;
        // Another backup may have finished during the wait for the lock.
        check_free(path)?;
        fs::write(path.join(UNFINISHED), b"").map_err(failed(path))?;
        for suffix in ["-wal", "-shm", "-journal", ""] {
            file::remove(&path.join(format!("{DATABASE}{suffix}"))).map_err(failed(path))?;
        }
        file::remove(&directory.removal_marker()).map_err(failed(path))?;
        // If this call is cancelled, the task keeps the lock until it has closed the database.
        let (_running, cancelled) = oneshot::channel();
        let task = tokio::spawn(copy_database(self.replica.clone(), directory, cancelled));
        let directory = task.await.map_err(|error| failed(path)(error.into()))??;
        known_peers::save(path, &known_peers::current(&self.replica)).map_err(failed(path))?;
        if self.is_removed() {
            file::replace(&directory.removal_marker(), &[]).map_err(failed(path))?;
        }
        directory.mark(RESTORED)?;
        // Last, because a database without an identity does not open.
        self.identity.save(path).map_err(of_identity)?;
        file::remove(&path.join(UNFINISHED)).map_err(failed(path))?;
        Ok(())
    }
}

/// Checks that a directory is missing or empty, or has an incomplete backup.
fn check_free(path: &Path) -> Result<(), Error> {
    let is_unfinished = path.join(UNFINISHED).exists() && !path.join(identity::FILE_NAME).exists();
    let has_files = fs::read_dir(path)
        .is_ok_and(|mut all| !all.all(|one| one.is_ok_and(|one| one.file_name() == LOCK)));
    if has_files && !is_unfinished { Err(Error::NotEmpty(path.to_owned())) } else { Ok(()) }
}

/// Fills and closes the database of a backup. Ends early if the sender of `cancelled` is dropped.
async fn copy_database(
    from: Replica,
    directory: Directory,
    cancelled: oneshot::Receiver<()>,
) -> Result<Directory, Error> {
    let (me, schema, database) = (from.me(), from.schema().clone(), directory.database());
    let open = move || replica::Service::start(me, schema, Box::new(database::open(&database)?));
    let opened = tokio::task::spawn_blocking(open).await;
    let (service, copy) = opened.map_err(|error| failed(directory.path())(error.into()))??;
    copy.make_mirror();
    let copied = tokio::select! {
        copied = copy_all(&from, &copy) => copied,
        _ = cancelled => Ok(()),
    };
    service.stop().await;
    copied.map(|()| directory)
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
