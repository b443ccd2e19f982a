//! Limits how many spaces are built from their repositories at the same time.
//!
//! Stopping a space ends its build.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use knot_core::{
    id::Id,
    model::{Space, User},
};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of builds on a server. Each queue has at most one of them.
const MAX_BUILDS: usize = 4;

/// The spaces that wait for each other. A token cannot hold up its owner, and further tokens add no turns.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Queue {
    Own(Id<User>),
    Confined(Id<User>),
}

/// The builds of a server.
pub(crate) struct Builds {
    all: Arc<Semaphore>,
    /// The queues in which a space builds or waits.
    queues: Mutex<HashMap<Queue, Weak<Semaphore>>>,
}

/// The right to build, until it is dropped.
pub(crate) struct Turn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Default for Builds {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(MAX_BUILDS)), queues: Mutex::default() }
    }
}

impl Builds {
    /// Waits until the space's queue has no other build, and the server has room.
    pub(crate) async fn turn(&self, space: &Space) -> Turn {
        let queue = if space.confined_to.is_some() { Queue::Confined } else { Queue::Own };
        let own = self.of(queue(space.owner())).acquire_owned().await.ok();
        Turn { _permits: [own, Arc::clone(&self.all).acquire_owned().await.ok()] }
    }

    fn of(&self, queue: Queue) -> Arc<Semaphore> {
        let mut queues = self.queues.lock();
        queues.retain(|_, own| own.strong_count() > 0);
        let own = queues.get(&queue).and_then(Weak::upgrade);
        let own = own.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        queues.insert(queue, Arc::downgrade(&own));
        own
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    fn space(user: u128, token: Option<u128>) -> Space {
        let confined_to = token.map(|n| Id::from_uuid(Uuid::from_u128(n))).into();
        let mut space = Space { confined_to, ..Space::default() };
        space.ownership.user = Id::from_uuid(Uuid::from_u128(user));
        space
    }

    #[test]
    fn tokens_wait_for_each_other_but_their_owner_does_not() {
        let builds = Builds::default();
        let turn = |token| builds.turn(&space(1, token)).now_or_never();
        let _first = turn(Some(2)).unwrap();
        assert!(turn(Some(3)).is_none());
        assert!(turn(None).is_some());
    }

    #[test]
    fn each_user_builds_once_and_all_together_a_few_times() {
        let builds = Builds::default();
        let turn = |n| builds.turn(&space(n, None)).now_or_never();
        let mut turns = vec![turn(0).unwrap()];
        assert!(turn(0).is_none());
        turns.extend((1..10).filter_map(turn));
        assert_eq!(turns.len(), MAX_BUILDS);
        turns.remove(0);
        assert!(turn(0).is_some());
    }
}
