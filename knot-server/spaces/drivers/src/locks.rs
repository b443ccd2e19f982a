//! Locks for spaces: a start and a stop of the same space never interleave within one server.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};
use uuid::Uuid;

/// Number of locks. Spaces share them by id, so that memory is bounded.
const LOCK_COUNT: usize = 64;

/// The locks of one driver.
pub(super) struct Locks(Vec<Arc<Mutex<()>>>);

impl Default for Locks {
    fn default() -> Self {
        Self((0..LOCK_COUNT).map(|_| Arc::default()).collect())
    }
}

impl Locks {
    /// Waits for the lock of a space.
    pub(super) async fn lock(&self, space: Uuid) -> OwnedMutexGuard<()> {
        self.of(space).lock_owned().await
    }

    /// Takes the lock of a space if it is free.
    pub(super) fn try_lock(&self, space: Uuid) -> Option<OwnedMutexGuard<()>> {
        self.of(space).try_lock_owned().ok()
    }

    fn of(&self, space: Uuid) -> Arc<Mutex<()>> {
        // The last part of an id is random.
        let index = usize::try_from(space.as_u128() % LOCK_COUNT as u128).unwrap_or(0);
        self.0.get(index).cloned().unwrap_or_default()
    }
}
