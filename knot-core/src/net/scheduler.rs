//! Starts the tasks of a server's network.

use std::{pin::Pin, sync::Arc};

/// A task of the network.
pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Decides when the tasks of one network run. By default, that is left to tokio.
#[derive(Clone)]
pub(crate) struct Scheduler(Arc<dyn Fn(Task) -> Task + Send + Sync>);

impl Default for Scheduler {
    fn default() -> Self {
        Self::new(|task| task)
    }
}

impl Scheduler {
    /// Returns a scheduler that passes each task through `wrap`.
    pub(crate) fn new(wrap: impl Fn(Task) -> Task + Send + Sync + 'static) -> Self {
        Self(Arc::new(wrap))
    }

    /// Returns a task for the caller to spawn.
    pub(crate) fn task(&self, work: impl Future<Output = ()> + Send + 'static) -> Task {
        (self.0)(Box::pin(work))
    }

    /// Spawns a task that ends by itself.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.task(work));
    }
}
