//! Seeded delays for the tasks of servers, as on a busy machine with several cores.
//!
//! A task may be delayed before it starts, and whenever it is woken. It may also be interrupted at
//! an `await` that is ready, such as a free lock or a queue with room. For that, most of its
//! [budget](tokio::task::coop) is used up before it runs.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::coop::{has_budget_remaining, poll_proceed},
    time::sleep,
};

use crate::net::scheduler::{Scheduler, Task};

/// The number of operations after which tokio makes a task yield.
const BUDGET: u32 = 128;
/// The maximum number of operations before an interruption.
const MAX_OPERATIONS: u32 = 8;
/// A turn of a task is interrupted with a chance of 1 in this number.
const INTERRUPTED: u32 = 4;
/// A turn of a new or interrupted task is delayed with a chance of 1 in this number.
const DELAYED_IF_READY: u32 = 2;
/// A turn of a woken task is delayed with a chance of 1 in this number.
const DELAYED_IF_WOKEN: u32 = 16;
/// How often the longest delay may be halved, so that short delays are frequent too.
const MAX_HALVINGS: u32 = 6;

/// The delays of all tasks of a cluster; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Delays(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The source of each task's seed.
    rng: StdRng,
    longest: Duration,
}

impl Delays {
    /// Returns delays of zero length.
    pub(super) fn new(seed: u64) -> Self {
        let state = State { rng: StdRng::seed_from_u64(seed), longest: Duration::ZERO };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn set_longest(&self, longest: Duration) {
        self.0.lock().longest = longest;
    }

    pub(super) fn scheduler(&self) -> Scheduler {
        let delays = self.clone();
        Scheduler::new(move |task| {
            let rng = StdRng::seed_from_u64(delays.0.lock().rng.next_u64());
            Box::pin(delays.clone().run(task, rng))
        })
    }

    async fn run(self, mut task: Task, mut rng: StdRng) {
        let mut delayed = DELAYED_IF_READY;
        loop {
            let longest = self.0.lock().longest;
            let mut spent = 0;
            if !longest.is_zero() {
                if rng.random_ratio(1, delayed) {
                    let limit = longest / (1 << rng.random_range(0..=MAX_HALVINGS));
                    sleep(limit.mul_f64(rng.random())).await;
                }
                if rng.random_ratio(1, INTERRUPTED) {
                    spent = BUDGET - rng.random_range(1..=MAX_OPERATIONS);
                }
            }
            let turn = poll_fn(|context| {
                spend(context, spent);
                Poll::Ready(task.as_mut().poll(context))
            });
            if turn.await.is_ready() {
                return;
            }
            delayed = if has_budget_remaining() { DELAYED_IF_WOKEN } else { DELAYED_IF_READY };
            woken().await;
        }
    }
}

fn spend(context: &mut Context<'_>, operations: u32) {
    for _ in 0..operations {
        let Poll::Ready(operation) = poll_proceed(context) else { return };
        operation.made_progress();
    }
}

/// Waits until something wakes the current task.
async fn woken() {
    let mut has_waited = false;
    let wait = |_: &mut Context<'_>| match std::mem::replace(&mut has_waited, true) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    };
    poll_fn(wait).await;
}
