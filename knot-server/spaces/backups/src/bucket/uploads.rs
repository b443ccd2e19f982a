//! Shares the link to a repository among users, and then among their spaces.
//!
//! QUIC and TCP give each stream the same number of bytes. So each user sends one object of a size at a time, and the
//! user's backups take turns object by object. An object never waits for a much larger one.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use knot_core::{id::Id, model::User};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The minimum of each class above the smallest, in bytes.
const MIN_MEDIUM: u64 = 256 << 10;
const MIN_LARGE: u64 = 4 << 20;
const MIN_HUGE: u64 = 32 << 20;

/// The size of an object, or of all that one backup sends. Neither waits for one of a much larger size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SizeClass {
    /// Below 256 KiB, which waits for nothing.
    Small,
    /// Below 4 MiB.
    Medium,
    /// Below 32 MiB, such as a full pack.
    Large,
    /// Any larger size.
    Huge,
}

impl SizeClass {
    pub(crate) fn of(bytes: u64) -> Self {
        match bytes {
            ..MIN_MEDIUM => Self::Small,
            MIN_MEDIUM..MIN_LARGE => Self::Medium,
            MIN_LARGE..MIN_HUGE => Self::Large,
            MIN_HUGE.. => Self::Huge,
        }
    }
}

/// A user, and the place of a repository.
type Key = (Id<User>, String);

/// The queues of all users whose backups are running.
#[derive(Default)]
pub(crate) struct Uploads(Mutex<HashMap<Key, Weak<Queues>>>);

/// The objects that wait to be sent for one user.
#[derive(Debug)]
pub(crate) struct Queues {
    medium: Semaphore,
    large: Semaphore,
}

impl Uploads {
    /// Returns a user's queues for one place, so that a slow keeper delays no other.
    pub(crate) fn of(&self, user: Id<User>, place: &str) -> Arc<Queues> {
        let mut all = self.0.lock();
        all.retain(|_, queues| queues.strong_count() > 0);
        let known = all.entry((user, place.to_owned())).or_default();
        let new = || Arc::new(Queues { medium: Semaphore::new(1), large: Semaphore::new(1) });
        let queues = known.upgrade().unwrap_or_else(new);
        *known = Arc::downgrade(&queues);
        queues
    }
}

impl Queues {
    /// Waits until an object may be sent. Each running backup has at most a few objects ahead of it.
    pub(super) async fn enter(&self, size: u64) -> Option<SemaphorePermit<'_>> {
        let queue = match SizeClass::of(size) {
            SizeClass::Small => return None,
            SizeClass::Medium => &self.medium,
            SizeClass::Large | SizeClass::Huge => &self.large,
        };
        queue.acquire().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn an_object_waits_only_for_those_of_its_user_its_place_and_its_size() {
        let (uploads, anna, bert) = (Uploads::default(), Id::default(), Id::from_uuid(Uuid::max()));
        let passes = |user, place: &str, size| {
            let queues = uploads.of(user, place);
            queues.enter(size).map(drop).now_or_never().is_some()
        };
        let first = uploads.of(anna, "near");
        let pack = first.enter(16 << 20).await;
        assert!(!passes(anna, "near", MIN_LARGE));
        assert!(passes(bert, "near", MIN_LARGE) && passes(anna, "far", MIN_LARGE));
        assert!(passes(anna, "near", MIN_MEDIUM));
        let _medium = first.enter(MIN_MEDIUM).await;
        assert!(!passes(anna, "near", MIN_MEDIUM) && passes(anna, "near", MIN_MEDIUM - 1));
        drop(pack);
        assert!(passes(anna, "near", MIN_LARGE));
    }
}
