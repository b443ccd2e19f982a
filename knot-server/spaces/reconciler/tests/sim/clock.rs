//! Runs a simulation on virtual time, which passes only while nothing can work.
//!
//! tokio advances its paused clock when all tasks wait, but not while a blocking task exists. The blocking tasks of
//! helpers and backups wait for the network, and so for the timeout of a dead peer. A watchdog ends that deadlock: it
//! advances the clock by one small step if every thread of the process sleeps. A thread that computes, waits for a CPU
//! or waits for the disk slows the clock to a few milliseconds per second, so a loaded machine fires no timeout.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use knot_core::clock::{Skew, Timestamp};
use parking_lot::Mutex;
use tokio::{
    runtime,
    sync::mpsc::channel,
    time::{Instant, advance},
};

/// How often the watchdog checks the threads, in real time.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The same after a step, which is rarely the last one.
const RECHECK_INTERVAL: Duration = Duration::from_millis(1);
/// How far the watchdog advances the clock at once. A thread can wake another during a check, so this is far below
/// each of knot's timeouts.
const STEP: Duration = Duration::from_millis(50);
/// After this many checks of busy threads, the watchdog advances the clock by [`NUDGE`]. Without a delay in the network,
/// quinn's pacing can set a timer for the present instant again and again, and the runtime would never wait.
const BUSY_CHECKS: u32 = 25;
const NUDGE: Duration = Duration::from_millis(1);
/// How long the end of a simulation waits for its blocking tasks, in real time.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Held by the running simulation. Simulations would share the threads of the backup library, and block each other.
static TURN: Mutex<()> = Mutex::new(());

/// Runs a simulation. Its runtime cannot open sockets or start processes.
pub(crate) fn run<T>(simulation: impl Future<Output = T>) -> T {
    let _turn = TURN.lock();
    let wall = Arc::new(Mutex::new(WallClock::of_this_thread()));
    let (parked, unparked) = (Arc::clone(&wall), wall);
    let mut builder = runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    builder.on_thread_park(move || parked.lock().hold());
    builder.on_thread_unpark(move || unparked.lock().follow());
    let runtime = Runtime(Some(builder.build().unwrap()));
    let (steps, mut due) = channel(1);
    let own = Path::new("/proc").join(fs::read_link("/proc/thread-self").unwrap());
    thread::scope(|scope| {
        let (_running, ended) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            let (mut interval, mut busy) = (CHECK_INTERVAL, 0);
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                interval = CHECK_INTERVAL;
                // A thread that has ended its work during the check has woken the runtime.
                if sleeps(&own) && all_others_sleep() && sleeps(&own) {
                    steps.try_send(STEP).ok();
                    interval = RECHECK_INTERVAL;
                } else {
                    busy = (busy + 1) % BUSY_CHECKS;
                    if busy == 0 {
                        steps.try_send(NUDGE).ok();
                    }
                }
            }
        });
        let runtime = runtime.0.as_ref().unwrap();
        runtime.spawn(async move {
            while let Some(step) = due.recv().await {
                advance(step).await;
            }
        });
        runtime.block_on(simulation)
    })
}

/// A runtime that does not wait forever for a blocking task whose peer has gone.
struct Runtime(Option<runtime::Runtime>);

impl Drop for Runtime {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_timeout(SHUTDOWN_TIMEOUT);
    }
}

fn all_others_sleep() -> bool {
    let own = fs::read_link("/proc/thread-self").unwrap();
    let threads = fs::read_dir("/proc/self/task").unwrap().flatten().map(|entry| entry.path());
    threads.filter(|thread| thread.file_name() != own.file_name()).all(|thread| sleeps(&thread))
}

/// Returns whether the thread with this directory in `/proc` waits for something other than a CPU or the disk.
fn sleeps(thread: &Path) -> bool {
    let line = fs::read_to_string(thread.join("stat")).unwrap_or_default();
    line.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('S'))
}

/// Lets [`Timestamp::now`] follow the virtual time on the simulation's thread.
///
/// While the thread works, real time adds to the wall clock. The wall clock never goes back: it runs at half speed
/// until the virtual time has caught up. Other threads keep the real time, because they compare it with that of files.
struct WallClock {
    skew: Skew,
    /// Both clocks when the runtime first waited.
    began: Option<(Timestamp, Instant)>,
    /// The wall clock when the runtime last waited.
    held: Timestamp,
    /// The virtual time at the last correction.
    followed: Duration,
}

impl WallClock {
    fn of_this_thread() -> Self {
        Skew::default().apply_to_this_thread();
        let skew = Skew::of_this_thread().unwrap();
        skew.set(0);
        Self { skew, began: None, held: Timestamp::now(), followed: Duration::ZERO }
    }

    fn hold(&mut self) {
        self.held = Timestamp::now();
        self.began.get_or_insert((self.held, Instant::now()));
    }

    fn follow(&mut self) {
        let Some((wall, began)) = self.began else { return };
        let elapsed = began.elapsed();
        let now = wall.plus(elapsed).max(self.held.plus((elapsed - self.followed) / 2));
        self.followed = elapsed;
        self.skew.set(0);
        self.skew.set(now.0 - Timestamp::now().0);
    }
}

#[test]
fn a_blocking_task_can_wait_for_virtual_time() {
    run(async {
        let (runtime, before) = (runtime::Handle::current(), Timestamp::now());
        let timer = tokio::time::sleep(Duration::from_secs(1));
        tokio::task::spawn_blocking(move || runtime.block_on(timer)).await.unwrap();
        let day = Duration::from_secs(24 * 60 * 60);
        tokio::time::sleep(day).await;
        assert!(Timestamp::now() >= before.plus(day), "the wall clock has not followed");
    });
}

#[test]
fn time_passes_for_a_task_that_never_waits() {
    run(async {
        let began = Instant::now();
        while Instant::now() == began {
            tokio::task::yield_now().await;
        }
        assert!(began.elapsed() >= NUDGE);
    });
}
