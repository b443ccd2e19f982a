//! A user whose ids can change while the space runs. Many images set them from a variable at their start.

use std::{fmt, panic::RefUnwindSafe, sync::Arc};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::User;

/// Returns the ids that the user has now.
type Lookup = Box<dyn Fn() -> Option<User> + Send + Sync>;
/// Gives the files of the first ids to the second ones. It may block.
type Handover = Box<dyn Fn(User, User) + Send + Sync>;

/// A user who is known by name.
pub(crate) struct Named {
    /// The ids that own the user's files.
    current: Mutex<User>,
    lookup: Lookup,
    handover: Mutex<Handover>,
}

// Public types that contain it have this trait. A panic leaves the earlier ids.
impl RefUnwindSafe for Named {}

impl fmt::Debug for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Named").field(&self.current()).finish()
    }
}

impl Named {
    pub(crate) fn new(user: User, lookup: Lookup, handover: Handover) -> Arc<Self> {
        Arc::new(Self { current: Mutex::new(user), lookup, handover: Mutex::new(handover) })
    }

    pub(crate) fn current(&self) -> User {
        *self.current.lock()
    }

    /// Looks the user up. New ids count once they own the user's files. A user who is gone keeps the last ids.
    pub(crate) async fn refresh(self: Arc<Self>) {
        if self.change().is_none() {
            return;
        }
        let follow = move || {
            let handover = self.handover.lock();
            if let Some(new) = self.change() {
                (*handover)(self.current(), new);
                *self.current.lock() = new;
            }
        };
        spawn_blocking(follow).await.ok();
    }

    fn change(&self) -> Option<User> {
        (self.lookup)().filter(|user| *user != self.current())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_files_follow_each_change_of_the_ids_once() {
        let [old, new] = [1337, 1000].map(|uid| User { uid, gid: 7 });
        let (listed, given) = (Arc::new(Mutex::new(Some(old))), Arc::new(Mutex::new(Vec::new())));
        let (table, log) = (Arc::clone(&listed), Arc::clone(&given));
        let named = Named::new(
            old,
            Box::new(move || *table.lock()),
            Box::new(move |from, to| log.lock().push((from, to))),
        );
        for (entry, expected) in [(Some(old), old), (Some(new), new), (None, new)] {
            *listed.lock() = entry;
            tokio::join!(Arc::clone(&named).refresh(), Arc::clone(&named).refresh());
            assert_eq!(named.current(), expected);
        }
        assert_eq!(*given.lock(), [(old, new)]);
    }
}
