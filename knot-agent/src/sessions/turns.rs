//! The listeners of one user share a port or a socket, and the newest one gets its connections.
//!
//! `sshd` refuses the second listener. But after a change of networks, the user's own dead connection holds the first.

use tokio::sync::watch;
use uuid::Uuid;

/// The ids of the listeners on one address, oldest first.
#[derive(Debug, Default)]
pub(super) struct Turns(watch::Sender<Vec<Uuid>>);

/// One listener's place among them. Dropping it gives the connections back to the one before.
pub(super) struct Turn {
    all: watch::Sender<Vec<Uuid>>,
    listener: Uuid,
}

impl Turns {
    pub(super) fn take(&self, listener: Uuid) -> Turn {
        self.0.send_modify(|all| all.push(listener));
        Turn { all: self.0.clone(), listener }
    }
}

impl Turn {
    /// Runs `accept` whenever this listener is the newest, until it completes.
    pub(super) async fn during<F: Future>(&self, accept: impl Fn() -> F) -> F::Output {
        let mut all = self.all.subscribe();
        loop {
            let is_newest = all.borrow_and_update().last() == Some(&self.listener);
            tokio::select! {
                biased;
                _ = all.changed() => {}
                accepted = accept(), if is_newest => return accepted,
            }
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.all.send_modify(|all| all.retain(|other| *other != self.listener));
    }
}
