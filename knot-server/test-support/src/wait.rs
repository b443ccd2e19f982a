//! Waits for conditions and processes, with a time limit.

use std::{
    sync::mpsc::{RecvTimeoutError, channel},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

/// How long a test waits before it fails. Longer than each of knot's own deadlines for a start,
/// even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// The shortest and the longest pause between two checks of a condition.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(300));

/// Returns the pause before the next check of a wait that began at `started`. It grows with the wait,
/// since each check takes CPU time from the programs that the test is waiting for.
pub fn pause(started: Instant) -> Duration {
    (started.elapsed() / 8).clamp(PAUSES.0, PAUSES.1)
}

/// Polls `condition` until it returns a value. Panics if that takes too long.
#[track_caller]
pub fn eventually<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::park_timeout(pause(started));
    }
}

/// Runs `work`, which reads a child process's output or waits for its end. Kills the child if that
/// takes too long.
pub fn bounded<T>(child: u32, work: impl FnOnce() -> T) -> T {
    bounded_by(TIMEOUT, child, work)
}

/// Like [`bounded`], for a child that computes for a long time.
pub fn bounded_by<T>(limit: Duration, child: u32, work: impl FnOnce() -> T) -> T {
    let (done, is_done) = channel::<()>();
    let watch = std::thread::spawn(move || {
        if is_done.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            eprintln!("process {child} timed out and is killed");
            let pid = Pid::from_raw(i32::try_from(child).unwrap()).unwrap();
            kill_process(pid, Signal::KILL).ok();
        }
    });
    let found = work();
    drop(done);
    watch.join().unwrap();
    found
}
