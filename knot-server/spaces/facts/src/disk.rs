//! Calls to the data directory from code that cannot await.

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// Makes a call that blocks for as long as a disk hangs. Only the calling task waits: another thread takes over the
/// rest, such as requests and the detection of the stall.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(call),
        _ => call(),
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_call_hangs() {
        let hanging = tokio::spawn(async {
            let (thaw, thawed) = mpsc::channel();
            tokio::spawn(async move { thaw.send(()) });
            blocking(|| thawed.recv_timeout(Duration::from_secs(60)))
        });
        assert_eq!(hanging.await.unwrap(), Ok(()));
    }
}
