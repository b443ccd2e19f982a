//! Limits how many spaces are built from their repositories at the same time.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use knot_core::{id::Id, model::User};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of builds on a server. Each user has at most one of them.
const MAX_BUILDS: usize = 4;

/// The builds of a server.
pub(crate) struct Builds {
    all: Arc<Semaphore>,
    /// The users who build or wait.
    users: Mutex<HashMap<Id<User>, Weak<Semaphore>>>,
}

/// The right to build, until it is dropped.
pub(crate) struct Turn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Default for Builds {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(MAX_BUILDS)), users: Mutex::default() }
    }
}

impl Builds {
    /// Waits until the user has no other build, and the server has room.
    pub(crate) async fn turn(&self, user: Id<User>) -> Turn {
        let own = self.of(user).acquire_owned().await.ok();
        Turn { _permits: [own, Arc::clone(&self.all).acquire_owned().await.ok()] }
    }

    fn of(&self, user: Id<User>) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        users.retain(|_, own| own.strong_count() > 0);
        let own =
            users.get(&user).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        users.insert(user, Arc::downgrade(&own));
        own
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_user_builds_once_and_all_together_a_few_times() {
        let builds = Builds::default();
        let turn = |n| builds.turn(Id::from_uuid(Uuid::from_u128(n))).now_or_never();
        let mut turns = vec![turn(0).unwrap()];
        assert!(turn(0).is_none());
        turns.extend((1..10).filter_map(turn));
        assert_eq!(turns.len(), MAX_BUILDS);
        turns.remove(0);
        assert!(turn(0).is_some());
    }
}
