//! Whether a replica runs, and whether its store works.

use super::Replica;

impl Replica {
    /// Returns the store's last error while it fails, and for five seconds afterwards. Damage counts until the
    /// replica stops. A replica shows no change that it cannot store, so its data may be out of date.
    pub fn store_error(&self) -> Option<String> {
        self.shown.failure.borrow().as_ref().map(|failure| failure.message.clone())
    }

    /// Returns whether the replica has ended, on request or by a panic. It can then only be read.
    pub fn is_stopped(&self) -> bool {
        self.shown.stopped.is_cancelled()
    }

    /// Returns a handle that does not keep its node or observer running.
    pub(crate) fn without_owner(mut self) -> Self {
        drop(self.owner.take());
        self
    }
}

#[cfg(feature = "net")]
impl Replica {
    /// Returns a handle that holds `owner` until its last clone is dropped.
    pub(crate) fn with_owner(&self, owner: impl Send + Sync + 'static) -> Self {
        Self { owner: Some(std::sync::Arc::new(owner)), ..self.clone() }
    }

    /// Waits until the store reports damage.
    pub(crate) async fn store_is_damaged(&self) {
        let mut failures = self.shown.failure.subscribe();
        failures.wait_for(|failure| failure.as_ref().is_some_and(|one| one.is_damage)).await.ok();
    }
}
