//! Locks that a request holds from its checks until its write is committed. Requests that need
//! different ones do not wait for each other, so they can share a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use knot_core::{
    id::Id,
    model::{Space, Token, User},
    replica::Replica,
};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{self, OwnedMutexGuard, OwnedRwLockReadGuard, RwLock, RwLockWriteGuard},
};

/// A lock for each key. It uses memory only while a request holds it or waits for it.
pub struct Keyed<K>(Locks<K>);

type Locks<K> = Arc<Mutex<BTreeMap<K, Arc<sync::Mutex<()>>>>>;

/// Holds the lock of a key until it is dropped.
pub struct Held<K: Ord> {
    locks: Locks<K>,
    key: K,
    /// `None` while the request waits.
    guard: Option<OwnedMutexGuard<()>>,
}

impl<K> Default for Keyed<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Clone> Keyed<K> {
    /// Waits until no other task holds the key.
    pub async fn lock(&self, key: K) -> Held<K> {
        let mut held = Held { locks: Arc::clone(&self.0), key: key.clone(), guard: None };
        let lock = Arc::clone(self.0.lock().entry(key).or_default());
        held.guard = Some(lock.lock_owned().await);
        held
    }
}

impl<K: Ord> Drop for Held<K> {
    fn drop(&mut self) {
        let mut locks = self.locks.lock();
        self.guard = None;
        if locks.get(&self.key).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            locks.remove(&self.key);
        }
    }
}

/// Something that two requests must not check and change at the same time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// A space.
    Space(Id<Space>),
    /// A name or an alternative name among the spaces of an owner.
    SpaceName(Id<User>, String),
    /// A name among the volumes of an owner.
    VolumeName(Id<User>, String),
    /// The dependencies of all spaces, which must not form a cycle.
    Dependencies,
    /// The number of a confined token's spaces.
    SpacesOf(Id<Token>),
}

/// Keeps two requests to this server from getting the same name.
#[derive(Default)]
pub struct NameLocks {
    all: Arc<RwLock<()>>,
    claims: Keyed<Claim>,
}

/// Holds claims, and keeps [`NameLocks::lock`] waiting.
pub struct Claims {
    _shared: OwnedRwLockReadGuard<()>,
    held: Vec<Held<Claim>>,
}

impl NameLocks {
    /// Excludes all other requests that lock or claim anything. For those that are rare.
    pub async fn lock(&self) -> RwLockWriteGuard<'_, ()> {
        self.all.write().await
    }

    /// Excludes the requests that claim the same, and those that lock everything. `claims` runs once
    /// none of the latter can change an owner.
    pub async fn claim(&self, claims: impl FnOnce() -> BTreeSet<Claim>) -> Claims {
        let mut all =
            Claims { _shared: Arc::clone(&self.all).read_owned().await, held: Vec::new() };
        // All requests lock in the same order, so no two wait for each other.
        for claim in claims() {
            all.held.push(self.claims.lock(claim).await);
        }
        all
    }
}

/// Runs a write, and then releases `guards`.
///
/// If the client goes away, the future is dropped, but a queued write is still committed. The guards
/// are then released after that commit.
pub async fn while_holding<T>(
    replica: &Replica,
    guards: impl Send + 'static,
    write: impl Future<Output = T>,
) -> T {
    let mut unfinished = Unfinished { replica, guards: Some(guards) };
    let written = write.await;
    unfinished.guards = None;
    written
}

struct Unfinished<'a, G: Send + 'static> {
    replica: &'a Replica,
    guards: Option<G>,
}

impl<G: Send + 'static> Drop for Unfinished<'_, G> {
    fn drop(&mut self) {
        if let (Some(guards), Ok(runtime)) = (self.guards.take(), Handle::try_current()) {
            let replica = self.replica.clone();
            runtime.spawn(async move {
                replica.flush().await;
                drop(guards);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_equal_keys_wait_and_no_lock_is_left() {
        let locks = Keyed::default();
        let first = locks.lock(1).now_or_never().unwrap();
        assert!(locks.lock(2).now_or_never().is_some());
        assert!(locks.lock(1).now_or_never().is_none());
        drop(first);
        assert!(locks.lock(1).now_or_never().is_some());
        assert!(locks.0.lock().is_empty());
    }
}
