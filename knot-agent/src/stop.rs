//! Ends the processes of a space that stops, as the init process of a machine does.
//!
//! Each process gets SIGTERM, and SIGKILL after the grace period. A terminal that closes hangs up its
//! programs, which would interrupt them while they finish. So terminals stay open until only their
//! shells are left, and programs that provide terminals get their SIGTERM then.

use std::{collections::HashSet, time::Duration};

use knot_protocol::agent::{Command, CommandSpec, Exit};
use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, kill_process},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    family::Sudo,
    process,
    processes::{self, Entry},
    script::Shell,
};

/// How often to look for remaining processes. Linux has no event for that.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The longest grace period. Larger ones would overflow a deadline.
const MAX_GRACE: Duration = Duration::from_secs(24 * 3600);
/// Terminals close at the latest when this part of the grace period is left.
const TERMINALS_DIVISOR: u32 = 5;
/// How often to look for processes to kill: they may start others in the meantime.
const MAX_KILL_ROUNDS: usize = 20;
/// How long `sudo` may take to send a signal.
const SUDO_TIMEOUT: Duration = Duration::from_secs(1);

/// Ends all other processes of the space within `grace`. Calls `close_terminals` once, when the
/// agent must hang up its own terminals.
pub async fn end_processes(grace: Duration, shell: &Shell, close_terminals: impl FnOnce()) {
    let (began, grace) = (Instant::now(), grace.min(MAX_GRACE));
    let mut signals = Signals { shell, sent: HashSet::new(), refused: HashSet::new() };
    let (providers, others): (Vec<_>, Vec<_>) =
        signals.remaining().into_iter().partition(Entry::provides_terminal);
    signals.terminate(&others).await;
    signals.sent.extend(providers.iter().map(|process| process.id));

    let uses_terminal = |process: &Entry| {
        let is_provider = providers.iter().any(|provider| provider.id == process.id);
        process.has_terminal && !process.controls_jobs && !is_provider
    };
    signals.wait_while(began + (grace - grace / TERMINALS_DIVISOR), uses_terminal).await;
    signals.terminate(&providers).await;
    close_terminals();
    // Interactive shells ignore SIGTERM.
    for shell in signals.remaining().iter().filter(|one| one.has_terminal && one.controls_jobs) {
        let _ = kill_process(shell.id, Signal::HUP);
    }

    signals.wait_while(began + grace, |_| true).await;
    signals.kill(grace).await;
}

impl Sudo for Shell {
    async fn signal_as_root(&self, signal: &str, processes: &[Pid]) -> bool {
        let script = format!(r#"kill -s {signal} "$@"; true"#);
        let words = ["sudo", "-n", "/bin/sh", "-c", script.as_str(), "sh"];
        let words =
            words.map(str::to_owned).into_iter().chain(processes.iter().map(Pid::to_string));
        let spec = CommandSpec { command: Command::Program(words.collect()), ..Default::default() };
        let Ok(mut sudo) = process::start(&spec, &self.context, &self.children) else {
            return false;
        };
        timeout(SUDO_TIMEOUT, sudo.child.ended()).await == Ok(Exit::Code(0))
    }
}

/// Sends the signals of one stop.
struct Signals<'a> {
    shell: &'a Shell,
    /// The processes that need no further SIGTERM.
    sent: HashSet<Pid>,
    /// The processes that the agent may not signal. It does not wait for them.
    refused: HashSet<Pid>,
}

impl Signals<'_> {
    fn remaining(&self) -> Vec<Entry> {
        let mut all = processes::of_space()
            .inspect_err(|error| tracing::error!(%error, "cannot list the processes in /proc"))
            .unwrap_or_default();
        all.retain(|one| one.id != getpid() && !one.has_exited && !self.refused.contains(&one.id));
        all
    }

    async fn terminate(&mut self, processes: &[Entry]) {
        let mut foreign = Vec::new();
        for process in processes {
            self.sent.insert(process.id);
            match kill_process(process.id, Signal::TERM) {
                Err(Errno::PERM) => foreign.push(process.id),
                // A stopped process handles SIGTERM only after SIGCONT.
                _ => drop(kill_process(process.id, Signal::CONT)),
            }
        }
        if !foreign.is_empty() && !self.shell.signal_as_root("TERM", &foreign).await {
            tracing::warn!(
                processes = foreign.len(),
                "cannot send SIGTERM to processes of other users: stop them in the shutdown script"
            );
            self.refused.extend(foreign);
        }
    }

    /// Waits while a process satisfies the condition, at most until the deadline.
    ///
    /// A process that starts in the meantime helps its parent to finish, and is left alone. It gets
    /// SIGTERM if it outlives that parent.
    async fn wait_while(&mut self, deadline: Instant, condition: impl Fn(&Entry) -> bool) {
        loop {
            let mut remaining = self.remaining();
            if !remaining.iter().any(&condition) || Instant::now() >= deadline {
                return;
            }
            remaining.retain(|one| one.parent == Some(getpid()) && !self.sent.contains(&one.id));
            self.terminate(&remaining).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn kill(&self, grace: Duration) {
        let mut remaining = self.remaining();
        if !remaining.is_empty() {
            let (processes, seconds) = (remaining.len(), grace.as_secs());
            tracing::warn!(processes, "killing what still runs {seconds} s after SIGTERM");
        }
        for _ in 0..MAX_KILL_ROUNDS {
            remaining.retain(|process| kill_process(process.id, Signal::KILL).is_ok());
            if remaining.is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
            remaining = self.remaining();
        }
    }
}
