//! Starts tasks. Their futures are boxed, because tokio's code for tasks is compiled again for each type of future.

use futures_util::FutureExt as _;
use tokio_util::task::AbortOnDropHandle;

/// A running task. Dropping it ends the task.
pub(crate) type Task = AbortOnDropHandle<()>;

pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Task {
    Task::new(tokio::spawn(work.boxed()))
}
