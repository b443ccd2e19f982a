//! Starts a service again when it ends, as the first process of its container.
//!
//! An engine cannot do that: each start of a system needs new secrets, and Podman restarts without a pause.
//!
//! The home cannot do it either while it is down.

use std::{
    ffi::OsString,
    future::poll_fn,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
    task::Poll,
    time::Duration,
};

pub use knot_protocol::agent::workspace::SUPERVISE;
use knot_protocol::{
    agent::workspace::{EXITED_PREFIX, KEEPS_ENDING_LINE, RECOVERED_LINE, Restart},
    backoff::Backoff,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{Instant, sleep},
};

use crate::children::Children;

/// The pauses before the restarts of a program that keeps ending.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// How long a program must run to have recovered.
const STEADY: Duration = Duration::from_secs(10);
/// The number of restarts in a row from which users learn of them. Their pauses take three seconds.
const NOTICEABLE: u32 = 6;
/// Maximum number of restarts in a row. Their pauses take about half an hour.
const MAX_IN_A_ROW: u32 = 68;
/// The signals with which images stop their programs.
const STOPPING: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::QUIT, Signal::WINCH];
/// The other signals that the service gets.
const PASSED: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];

/// Decides whether a program starts again.
pub(crate) struct Restarts {
    policy: Restart,
    in_a_row: u32,
    total: u32,
}

impl Restarts {
    pub(crate) fn new(policy: Restart) -> Self {
        Self { policy, in_a_row: 0, total: 0 }
    }

    /// Returns the pause before the next start, if one follows a run of this duration.
    pub(crate) fn after(&mut self, has_failed: bool, duration: Duration) -> Option<Duration> {
        let earlier = if duration < STEADY { self.in_a_row } else { 0 };
        let is_wanted = match self.policy {
            Restart::Always => true,
            Restart::OnFailure(most) => has_failed && most.is_none_or(|most| self.total < most),
            _ => false,
        };
        (self.in_a_row, self.total) = (earlier + 1, self.total.saturating_add(1));
        (is_wanted && earlier < MAX_IN_A_ROW).then(|| PAUSES.delay(earlier.into()))
    }
}

/// Runs the command that follows a [`Restart`] in the arguments, and exits like its last run.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let policy = serde_json::from_slice(arguments.next().unwrap_or_default().as_encoded_bytes());
    let program = arguments.next().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(arguments).process_group(0);
    let children = Children::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let status = runtime.and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                status = supervise(&children, &mut command, Restarts::new(policy?)) => status,
                reaped = children.reap() => reaped.map(|()| 1),
            }
        })
    });
    ExitCode::from(status.unwrap_or_else(|error| {
        say(&format!("knot-agent: cannot run {}: {error}\n", program.display()));
        127
    }))
}

async fn supervise(
    children: &Children,
    command: &mut Command,
    mut restarts: Restarts,
) -> io::Result<u8> {
    let mut signals = Signals::handle()?;
    loop {
        let ((mut child, _), began) = (children.spawn(command)?, Instant::now());
        let (mut is_stopping, mut is_noticed) = (false, restarts.in_a_row >= NOTICEABLE);
        let status = loop {
            tokio::select! {
                exit = child.ended() => break u8::try_from(exit.status()).unwrap_or(1),
                signal = signals.next() => {
                    is_stopping |= STOPPING.contains(&signal);
                    Pid::from_raw(child.id()).and_then(|pid| kill_process(pid, signal).ok());
                }
                () = sleep(STEADY), if is_noticed => {
                    is_noticed = false;
                    say(RECOVERED_LINE);
                }
            }
        };
        let pause = restarts.after(status != 0, began.elapsed()).filter(|_| !is_stopping);
        let Some(pause) = pause else { return Ok(status) };
        // They would keep its ports.
        child.signal(Signal::KILL);
        say(&format!("{EXITED_PREFIX}{status}\n"));
        if restarts.in_a_row >= NOTICEABLE {
            say(KEEPS_ENDING_LINE);
        }
        tokio::select! {
            () = sleep(pause) => {}
            signal = signals.next() => if STOPPING.contains(&signal) { return Ok(status) },
        }
    }
}

fn say(line: &str) {
    io::stderr().write_all(line.as_bytes()).ok();
}

struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn handle() -> io::Result<Self> {
        let handle = |one: Signal| Ok((one, unix::signal(SignalKind::from_raw(one.as_raw()))?));
        STOPPING.into_iter().chain(PASSED).map(handle).collect::<io::Result<_>>().map(Self)
    }

    async fn next(&mut self) -> Signal {
        poll_fn(|task| {
            let mut all = self.0.iter_mut();
            let found =
                all.find_map(|(one, stream)| stream.poll_recv(task).is_ready().then_some(*one));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(policy: Restart, has_failed: bool, duration: Duration) -> Vec<Duration> {
        let mut restarts = Restarts::new(policy);
        (0..1_000).map_while(|_| restarts.after(has_failed, duration)).collect()
    }

    #[test]
    fn the_policy_decides_about_each_restart() {
        let count = |policy, has_failed| pauses(policy, has_failed, STEADY).len();
        assert_eq!([false, true].map(|failed| count(Restart::Never, failed)), [0, 0]);
        assert_eq!([false, true].map(|failed| count(Restart::OnFailure(Some(3)), failed)), [0, 3]);
        assert_eq!([false, true].map(|failed| count(Restart::OnFailure(None), failed)), [0, 1_000]);
        assert_eq!([false, true].map(|failed| count(Restart::Always, failed)), [1_000, 1_000]);
    }

    #[test]
    fn only_a_program_that_keeps_ending_waits_longer_and_is_given_up() {
        let all = pauses(Restart::Always, true, Duration::ZERO);
        assert_eq!(all.iter().sum::<Duration>().as_secs() / 60, 30);
        assert_eq!(pauses(Restart::Always, true, STEADY), [PAUSES.first; 1_000]);
    }
}
