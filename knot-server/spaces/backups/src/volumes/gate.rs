//! Admits backups to one repository, and gives each its [`View`].

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, watch},
    time::timeout,
};

use super::{
    error::Error,
    view::{Added, View},
};

/// No backup and no step of pruning runs or begins while this value lives.
pub(super) type Closed = OwnedRwLockWriteGuard<()>;

/// The access to one repository. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Gate {
    /// Shared by backups and by a step of pruning.
    writing: Arc<RwLock<()>>,
    /// The view of the backups that begin now.
    view: Arc<Mutex<View>>,
}

/// The proof that a backup is running.
pub(super) struct Pass {
    _noted: Option<watch::Receiver<Added>>,
    _writing: OwnedRwLockReadGuard<()>,
}

impl Gate {
    /// Begins a backup.
    pub(super) async fn enter(&self) -> (Pass, View) {
        let _writing = Arc::clone(&self.writing).read_owned().await;
        let view = self.view.lock();
        let _noted = match &*view {
            View::Noting(journal) => Some(journal.subscribe()),
            _ => None,
        };
        (Pass { _noted, _writing }, view.clone())
    }

    /// Waits for the end of all running work, for at most `wait`. New backups wait behind this call.
    pub(super) async fn close(&self, wait: Duration) -> Result<Closed, Error> {
        timeout(wait, Arc::clone(&self.writing).write_owned()).await.map_err(|_| Error::Busy)
    }

    /// Returns `None` if any work is running.
    pub(super) fn close_if_idle(&self) -> Option<Closed> {
        Arc::clone(&self.writing).try_write_owned().ok()
    }

    /// Sets the view of later backups. Running ones keep theirs.
    pub(super) fn show(&self, view: View) {
        *self.view.lock() = view;
    }
}
