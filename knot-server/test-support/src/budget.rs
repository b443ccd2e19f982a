//! One budget for the programs that concurrent tests start. Without it, they would slow each other down until real
//! timers expire.
//!
//! Fixtures take what they cost, and the test holds that until its thread ends. Only a test's first fixture waits.
//! Later ones may overdraw the budget, so no test waits while it holds a share, and tests cannot deadlock. For the
//! same reason, take a share before any lock that other tests need.
//!
//! A server costs 1, and a browser or an engine 3. The limit is 6 for each core.
//! Start programs only in tests that need them.

use std::{
    cell::RefCell,
    collections::VecDeque,
    fs::File,
    io::Write as _,
    path::Path,
    sync::LazyLock,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use serde_json::json;

/// The cost of a browser or a container engine. A server costs 1.
const HEAVY: usize = 3;
const LIMIT_PER_CORE: usize = 6;
/// Environment variable that replaces the limit.
const VARIABLE: &str = "KNOT_TEST_BUDGET";

static BUDGET: LazyLock<Budget> = LazyLock::new(|| {
    let chosen = std::env::var(VARIABLE).ok().map(|limit| limit.parse().expect(VARIABLE));
    let cores = thread::available_parallelism().map_or(1, usize::from);
    Budget {
        account: Mutex::new(Account::new(chosen.unwrap_or(cores * LIMIT_PER_CORE))),
        changed: Condvar::new(),
    }
});

thread_local! {
    static SHARE: RefCell<Share> = RefCell::default();
}

/// Takes the cost of this many servers at a time. Call it if a test starts servers by hand.
pub fn take_servers(count: usize) {
    take(|share| share.servers = share.servers.max(count));
}

pub fn take_browser() {
    take(|share| share.browser = true);
}

pub fn take_engine() {
    take(|share| share.engine = true);
}

/// Waits until no other test holds a share, and keeps them waiting. This is for tests that must beat a short timer of
/// knot. Call it first.
pub fn take_all() {
    take(|share| share.all = true);
}

fn take(add: impl FnOnce(&mut Share)) {
    // The harness names a test's thread after the test. Other threads work for a test that has its share already.
    if !thread::current().name().is_some_and(|name| name.contains("::")) {
        return;
    }
    SHARE.with_borrow_mut(|share| {
        let mut account = BUDGET.account.lock();
        let held = share.cost(account.limit);
        add(share);
        let cost = share.cost(account.limit);
        if held > 0 {
            account.used += cost - held;
            return;
        }
        let (ticket, began) = (account.enqueue(), Instant::now());
        BUDGET.changed.wait_while(&mut account, |account| !account.admit(ticket, cost));
        BUDGET.changed.notify_all();
        record_wait(began.elapsed());
    });
}

/// Tells `.ci/costs` which part of the test's time it has only waited.
fn record_wait(wait: Duration) {
    let Some(directory) = std::env::var_os("KNOT_COSTS") else { return };
    let file = File::options().create(true).append(true).open(Path::new(&directory).join("waits"));
    writeln!(file.unwrap(), "{}", json!([thread::current().name(), wait.as_secs_f64()])).unwrap();
}

struct Budget {
    account: Mutex<Account>,
    changed: Condvar,
}

/// The part of the budget that one test holds.
#[derive(Default)]
struct Share {
    servers: usize,
    browser: bool,
    engine: bool,
    all: bool,
}

impl Share {
    fn cost(&self, limit: usize) -> usize {
        let sum = self.servers + HEAVY * (usize::from(self.browser) + usize::from(self.engine));
        if self.all { limit } else { sum.min(limit) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut account = BUDGET.account.lock();
        account.used -= self.cost(account.limit);
        BUDGET.changed.notify_all();
    }
}

struct Account {
    limit: usize,
    used: usize,
    /// The tickets of the waiting tests, oldest first.
    queue: VecDeque<u64>,
    tickets: u64,
}

impl Account {
    fn new(limit: usize) -> Self {
        Self { limit, used: 0, queue: VecDeque::new(), tickets: 0 }
    }

    fn enqueue(&mut self) -> u64 {
        self.tickets += 1;
        self.queue.push_back(self.tickets);
        self.tickets
    }

    /// Takes a cost if it fits and no older ticket waits. Otherwise, cheap tests would starve expensive ones.
    fn admit(&mut self, ticket: u64, cost: usize) -> bool {
        let fits = self.queue.front() == Some(&ticket) && self.used + cost <= self.limit;
        if fits {
            self.queue.pop_front();
            self.used += cost;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_admitted_in_order_while_they_fit() {
        let mut account = Account::new(4);
        let [first, all, cheap] = [(); 3].map(|()| account.enqueue());
        assert!(account.admit(first, 3));
        assert!(!account.admit(all, 4) && !account.admit(cheap, 1));
        account.used -= 3;
        assert!(account.admit(all, 4) && !account.admit(cheap, 1));
    }

    #[test]
    fn a_test_overdraws_instead_of_waiting_and_returns_its_share_when_it_ends() {
        let state = || {
            let account = BUDGET.account.lock();
            (account.used, account.limit)
        };
        let start = |test: fn()| thread::Builder::new().name("a::test".into()).spawn(test).unwrap();
        let panics = start(|| {
            take_servers(1);
            take_all();
            take_browser();
            panic!("a failed test");
        });
        assert!(panics.join().is_err());
        assert_eq!(state().0, 0);
        take_all();
        assert_eq!(state().0, state().1);
    }
}
