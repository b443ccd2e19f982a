//! Lets a task commit its own write, on its worker thread. Handing the write or the worker's other
//! tasks to another thread would cost more than a quick commit.
//!
//! A disk can stall at any time, and the runtime must not stall with it. So one thread of the process
//! blocks at a time, and only if its runtime has others.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;

/// How long the replica's thread waits for a caller's commit before it takes that for stalled.
const STALLED_AFTER: Duration = Duration::from_millis(5);

/// The runtime of the thread that may block now.
static BLOCKED: Mutex<Option<Handle>> = Mutex::new(None);

/// The permission for the current thread to block, until this is dropped.
pub(super) struct Permit(());

impl Permit {
    pub(super) fn take() -> Option<Self> {
        let runtime = Handle::try_current().ok().filter(|one| one.metrics().num_workers() > 1)?;
        let mut blocked = BLOCKED.lock();
        blocked.is_none().then(|| {
            *blocked = Some(runtime);
            Self(())
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *BLOCKED.lock() = None;
    }
}

/// Locks what a thread with a [`Permit`] may hold. If that takes long, wakes another worker of its
/// runtime: the blocked one may have been the one that polls sockets and timers.
pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.try_lock_for(STALLED_AFTER).unwrap_or_else(|| {
        let blocked = BLOCKED.lock().clone();
        drop(blocked.map(|runtime| runtime.spawn(async {})));
        shared.lock()
    })
}
