//! Waits for the child processes of this server, so that none stays a zombie, and records how they
//! exited.

use std::{
    collections::HashMap,
    os::unix::process::ExitStatusExt,
    process::{Child, ExitStatus},
    time::Duration,
};

use knot_engine::{Ended, Labels};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::{JoinSet, spawn_blocking},
};
use tracing::{error, warn};

use super::{files::SpaceDirectory, process::Process};

/// How long after an exit its record may take to appear.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The child processes that this server has started. Each has a task that ends with it. All tasks
/// end with the reaper, while the children keep running.
#[derive(Default)]
pub(super) struct Reaper {
    tasks: Mutex<JoinSet<()>>,
    ends: Mutex<HashMap<Labels, watch::Receiver<Option<Ended>>>>,
}

impl Reaper {
    /// Begins to wait for a child. Must be called within a runtime.
    pub(super) fn watch(
        &self,
        mut child: Child,
        process: Process,
        directory: &SpaceDirectory,
        labels: &Labels,
    ) {
        let (sender, receiver) = watch::channel(None);
        self.ends.lock().insert(labels.clone(), receiver);
        let (directory, labels) = (directory.clone(), labels.clone());
        let wait = async move {
            let ended = match process.open_child() {
                Ok(Some(process)) => process.ended().await,
                other => other.map(drop),
            };
            if let Err(failure) = ended {
                error!(space = %labels.space, %failure, "waiting for the agent failed");
                return;
            }
            // The child has ended, so this does not block.
            let ended = match child.wait() {
                Ok(status) => to_ended(status),
                Err(failure) => {
                    warn!(space = %labels.space, %failure, "the agent's exit status is unknown");
                    Ended::default()
                }
            };
            let (space, exit) = (labels.space, ended.clone());
            let written = spawn_blocking(move || directory.write_ended(&labels, exit)).await;
            if let Ok(Err(failure)) = written {
                warn!(%space, %failure, "recording the agent's exit failed");
            }
            sender.send_replace(Some(ended));
        };
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(wait, &tokio::runtime::Handle::current());
    }

    /// Returns whether this server waits for the process of an instance, which has not ended.
    pub(super) fn is_waiting_for(&self, labels: &Labels) -> bool {
        let is_waiting = |end: &watch::Receiver<Option<Ended>>| {
            end.borrow().is_none() && end.has_changed().is_ok()
        };
        self.ends.lock().get(labels).is_some_and(is_waiting)
    }

    /// Returns how an instance exited, if this server or an earlier run of it observed that.
    pub(super) async fn exit_of(
        &self,
        directory: &SpaceDirectory,
        labels: &Labels,
    ) -> Option<Ended> {
        let receiver = self.ends.lock().get(labels).cloned();
        if let Some(mut receiver) = receiver
            && let Ok(Ok(ended)) =
                tokio::time::timeout(RECORD_TIMEOUT, receiver.wait_for(Option::is_some)).await
        {
            return ended.clone();
        }
        directory.ended(labels)
    }

    /// Drops the record of an instance that was removed.
    pub(super) fn remove(&self, labels: &Labels) {
        self.ends.lock().remove(labels);
    }
}

fn to_ended(status: ExitStatus) -> Ended {
    let by_signal = || status.signal().map(|signal| signal.saturating_add(128));
    Ended { status: status.code().or_else(by_signal), ..Ended::default() }
}
