//! The agent's child processes: collects their exit statuses, and signals process groups.
//!
//! The agent inherits every orphaned process of the space. So it waits for
//! *any* child, and passes each exit status to the task that started the process. Nothing else in
//! the agent may wait for a process, or it would take another task's status.

use std::{collections::HashMap, io, process::Command, sync::Arc, time::Duration};

use knot_protocol::agent::Exit;
use parking_lot::{Mutex, MutexGuard};
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group,
        test_kill_process_group, wait,
    },
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::output::Outputs;

/// How long a process group has between SIGHUP and SIGKILL.
pub const GRACE: Duration = Duration::from_secs(2);
/// How often to check whether a process group is empty. Linux has no event for that.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// All children of this process.
#[derive(Clone, Debug, Default)]
pub struct Children {
    waiters: Arc<Mutex<HashMap<Pid, oneshot::Sender<Exit>>>>,
    outputs: Outputs,
}

/// A child process, which leads its own process group.
#[derive(Debug)]
pub struct Child {
    group: Pid,
    exit: oneshot::Receiver<Exit>,
    ended: Option<Exit>,
}

/// The parent's ends of the pipes that the child was given.
pub type Pipes = std::process::Child;

impl Children {
    /// Starts a command, which must become the leader of a new process group.
    ///
    /// # Errors
    /// Fails if the system cannot start the command.
    pub fn spawn(&self, command: &mut Command) -> io::Result<(Child, Pipes)> {
        // Locked until the child is registered, or the status of a child that exits at once would
        // be lost.
        let mut waiters = self.waiters();
        let pipes = command.spawn()?;
        let group = i32::try_from(pipes.id())
            .ok()
            .and_then(Pid::from_raw)
            .ok_or_else(|| io::Error::other("the system returned an invalid process id"))?;
        let (sender, exit) = oneshot::channel();
        waiters.insert(group, sender);
        Ok((Child { group, exit, ended: None }, pipes))
    }

    /// Returns the tasks that copy the output of children to the log.
    pub fn outputs(&self) -> &Outputs {
        &self.outputs
    }

    /// Collects exit statuses for as long as the future is polled.
    pub async fn reap(&self) -> io::Result<()> {
        let mut signals = signal(SignalKind::child())?;
        loop {
            self.reap_all();
            if signals.recv().await.is_none() {
                return Ok(());
            }
        }
    }

    fn reap_all(&self) {
        let mut waiters = self.waiters();
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if let (Some(exit), Some(sender)) = (exit_of(status), waiters.remove(&pid)) {
                // The receiver is gone if the session has already ended.
                let _ = sender.send(exit);
            }
        }
    }

    fn waiters(&self) -> MutexGuard<'_, HashMap<Pid, oneshot::Sender<Exit>>> {
        self.waiters.lock()
    }
}

impl Child {
    /// Returns the process id, which is also the id of its group.
    pub fn id(&self) -> i32 {
        self.group.as_raw_nonzero().get()
    }

    /// Waits for the child to exit. Cancel safe, and can be called again.
    pub async fn ended(&mut self) -> Exit {
        if let Some(exit) = self.ended {
            return exit;
        }
        // The sender is dropped only when the agent exits, which kills its children.
        let exit = (&mut self.exit).await.unwrap_or(Exit::Signal(Signal::KILL.as_raw()));
        *self.ended.insert(exit)
    }

    /// Signals every process of the group.
    pub fn signal(&self, signal: Signal) {
        self.group().signal(signal);
    }

    /// Returns the process group.
    pub fn group(&self) -> Group {
        Group(self.group)
    }
}

/// A process group. Linux does not reuse its id while the group has a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group(Pid);

impl Group {
    /// Returns the group with this id.
    pub fn new(id: Pid) -> Self {
        Self(id)
    }

    /// Signals every process of the group, if it still exists.
    pub fn signal(self, signal: Signal) {
        if kill_process_group(self.0, signal) == Err(Errno::SRCH) {
            // A session leader that has just started does not have its own group yet.
            let _ = kill_process(self.0, signal);
        }
    }

    fn is_empty(self) -> bool {
        test_kill_process_group(self.0) == Err(Errno::SRCH)
            && rustix::process::test_kill_process(self.0) == Err(Errno::SRCH)
    }
}

/// Ends a process group that has exceeded a time limit: sends SIGHUP, and SIGKILL if it remains after [`GRACE`].
pub async fn hang_up(group: Group) {
    let deadline = Instant::now() + GRACE;
    group.signal(Signal::HUP);
    // A stopped process handles SIGHUP only after SIGCONT.
    group.signal(Signal::CONT);
    while !group.is_empty() {
        if Instant::now() >= deadline {
            tracing::debug!("killing processes that did not end after SIGHUP");
            group.signal(Signal::KILL);
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn exit_of(status: WaitStatus) -> Option<Exit> {
    let code = status.exit_status().map(Exit::Code);
    code.or_else(|| status.terminating_signal().map(Exit::Signal))
}
