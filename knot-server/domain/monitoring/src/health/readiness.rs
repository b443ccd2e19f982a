//! Whether load balancers should send requests to this server.
//!
//! Peers, engines and clocks are never checked: their faults would take out healthy servers.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

/// How long a fault must last before its check fails.
const FAIL_AFTER: Duration = Duration::from_secs(2);
/// How long a fault must be gone before its check passes again.
const RECOVER_AFTER: Duration = Duration::from_secs(10);
/// How long a stall or failure may last before open connections end. Not all of them can continue through another server.
const OPEN_PATIENCE: Duration = Duration::from_secs(15);

/// A condition for readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// The server is not about to stop.
    Draining,
    /// The server has the cluster's data.
    Data,
    /// The database accepts writes.
    Store,
    /// The disk has room.
    Disk,
    /// The server is a member.
    Removed,
}

impl Check {
    /// Every check.
    pub const ALL: [Self; 5] = [Self::Draining, Self::Data, Self::Store, Self::Disk, Self::Removed];

    /// Returns the name under which programs see the check.
    pub fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Data => "data",
            Self::Store => "store",
            Self::Disk => "disk",
            Self::Removed => "removed",
        }
    }
}

/// The reason why a check fails. Anyone may read it, so it has no details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "`Display` explains each variant")]
pub enum Fault {
    Draining,
    Rebuilding,
    Restored,
    StoreFailing,
    DiskFull,
    Removed,
    Replaced,
    #[serde(other)]
    Unknown,
}

impl Fault {
    pub(super) fn check(self) -> Check {
        match self {
            Self::Draining => Check::Draining,
            Self::Rebuilding | Self::Restored | Self::Unknown => Check::Data,
            Self::StoreFailing => Check::Store,
            Self::DiskFull => Check::Disk,
            Self::Removed | Self::Replaced => Check::Removed,
        }
    }

    /// Returns the fault in one or two words.
    pub fn label(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Rebuilding => "rebuilding",
            Self::Restored => "restored",
            Self::StoreFailing => "database failing",
            Self::DiskFull => "disk full",
            Self::Removed => "removed",
            Self::Replaced => "replaced",
            Self::Unknown => "not ready",
        }
    }
}

/// A sentence without its subject, the server.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Draining => "is draining",
            Self::Rebuilding => "is rebuilding its database",
            Self::Restored => "was restored, and has not caught up with a peer",
            Self::StoreFailing => "cannot write to its database",
            Self::DiskFull => "has a full disk",
            Self::Removed => "was removed from its cluster",
            Self::Replaced => "was replaced by a server that was restored from a backup",
            Self::Unknown => "is not ready",
        })
    }
}

/// The results of all checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// The checks that fail.
    pub faults: BTreeMap<Check, Fault>,
    /// Whether this server knows no other healthy member.
    pub is_last: bool,
}

impl FromIterator<Fault> for Readiness {
    fn from_iter<I: IntoIterator<Item = Fault>>(faults: I) -> Self {
        Self { faults: faults.into_iter().map(|one| (one.check(), one)).collect(), is_last: false }
    }
}

impl Readiness {
    /// Returns whether the server is ready. Disks can fill up on all servers at once, so the last
    /// ones stay ready for reads.
    pub fn is_ready(&self) -> bool {
        self.faults.keys().all(|check| self.is_last && matches!(check, Check::Store | Check::Disk))
    }

    /// Returns whether the server is ready, and not just for reads.
    pub fn is_ready_for_writes(&self) -> bool {
        self.faults.is_empty()
    }

    /// Returns the state in a few words.
    pub fn summary(&self) -> &'static str {
        match self.faults.values().next() {
            None => "ready",
            Some(_) if self.is_ready() => "ready for reads",
            Some(fault) => fault.label(),
        }
    }
}

/// How far a server has handed its users to its peers, because a stalled or failing database hides revocations from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handover {
    /// Its database works, or no peer is any better.
    #[default]
    None,
    /// It refuses new requests and connections.
    New,
    /// It also ends the open ones.
    All,
}

impl Handover {
    /// Returns the handover after a stall or failure of this length. `is_last` says that no peer is healthy.
    pub fn after(stall: Option<Duration>, is_last: bool) -> Self {
        match stall.filter(|_| !is_last) {
            None => Self::None,
            Some(lasted) if lasted < OPEN_PATIENCE => Self::New,
            Some(_) => Self::All,
        }
    }
}

/// The current [`Readiness`] of a server; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Health {
    readiness: Arc<Mutex<Readiness>>,
    stall: Arc<Mutex<Option<String>>>,
    refuses_writes: watch::Sender<bool>,
    handover: watch::Sender<Handover>,
}

impl From<Fault> for Health {
    fn from(fault: Fault) -> Self {
        Self { readiness: Arc::new(Readiness::from_iter([fault]).into()), ..Self::default() }
    }
}

impl Health {
    /// Returns the results of the last checks.
    pub fn readiness(&self) -> Readiness {
        self.readiness.lock().clone()
    }

    /// Returns whether the server is handing over its work.
    pub fn is_draining(&self) -> bool {
        self.readiness.lock().faults.contains_key(&Check::Draining)
    }

    /// Returns the wait that prevents writes, as a sentence without its subject, the server.
    pub fn stall(&self) -> Option<String> {
        self.stall.lock().clone()
    }

    /// Records the wait that prevents writes, or its end.
    pub fn set_stall(&self, new: Option<String>) {
        *self.stall.lock() = new;
    }

    /// Returns whether writes no longer wait for the end of a stall.
    pub fn refuses_writes(&self) -> bool {
        *self.refuses_writes.borrow()
    }

    /// Records whether writes fail instead of waiting for the end of a stall.
    pub fn set_refuses_writes(&self, new: bool) {
        self.refuses_writes.send_if_modified(|old| std::mem::replace(old, new) != new);
    }

    /// Returns how far the server has handed its users to its peers.
    pub fn handover(&self) -> Handover {
        *self.handover.borrow()
    }

    /// Records how far the server hands its users to its peers.
    pub fn set_handover(&self, new: Handover) {
        self.handover.send_if_modified(|old| std::mem::replace(old, new) != new);
    }

    /// Waits until the server hands over its open connections too.
    pub async fn handed_over(&self) {
        self.handover.subscribe().wait_for(|now| *now == Handover::All).await.ok();
    }

    /// Runs the work of a request. Gives up with `None` once that has taken `patience`, and the server
    /// [refuses writes](Self::refuses_writes).
    ///
    /// This is the deadline of every request that may wait for a disk. It cannot end work that blocks its thread.
    pub async fn unless_stalled<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let deadline = async {
            sleep(patience).await;
            let mut verdicts = self.refuses_writes.subscribe();
            verdicts.wait_for(|refuses| *refuses).await.ok();
        };
        tokio::select! {
            biased;
            result = work => Some(result),
            () = deadline => None,
        }
    }

    /// Replaces the results, and logs a change.
    pub fn set(&self, readiness: Readiness) {
        let now = readiness.summary();
        let before = std::mem::replace(&mut *self.readiness.lock(), readiness).summary();
        if before != now {
            tracing::warn!(before, now, "readiness changed");
        }
    }
}

/// Keeps a check from flapping.
#[derive(Debug, Default)]
pub struct Debounce {
    fails: bool,
    /// Since when all samples have contradicted `fails`.
    since: Option<Duration>,
}

impl Debounce {
    /// Makes the check fail at once, for a fault that has lasted long enough already.
    pub fn fail(&mut self) {
        *self = Self { fails: true, since: None };
    }

    /// Takes a sample, and returns whether the check fails.
    pub fn fails(&mut self, has_fault: bool, now: Duration) -> bool {
        self.since = (has_fault != self.fails).then(|| self.since.unwrap_or(now));
        let delay = if has_fault { FAIL_AFTER } else { RECOVER_AFTER };
        if self.since.is_some_and(|since| now >= since + delay) {
            *self = Self { fails: has_fault, since: None };
        }
        self.fails
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_is_given_up_only_during_a_stall_and_after_its_patience() {
        let (health, seconds) = (Health::default(), Duration::from_secs);
        let request =
            |patience, takes| health.unless_stalled(seconds(patience), sleep(seconds(takes)));
        assert_eq!(request(0, 600).await, Some(()));
        let stall = async {
            sleep(seconds(5)).await;
            health.set_refuses_writes(true);
        };
        let (change, read, long_read, ()) =
            tokio::join!(request(0, 8), request(10, 8), request(10, 600), stall);
        assert_eq!([change, read, long_read], [None, Some(()), None]);
    }

    #[test]
    fn a_stalled_server_hands_its_users_over_unless_it_is_the_last() {
        let stalls = [None, Some(6), Some(15)].map(|stall| stall.map(Duration::from_secs));
        let handovers = |is_last| stalls.map(|stall| Handover::after(stall, is_last));
        assert_eq!(handovers(false), [Handover::None, Handover::New, Handover::All]);
        assert_eq!(handovers(true), [Handover::None; 3]);
    }

    #[test]
    fn a_check_fails_after_two_seconds_and_recovers_after_ten() {
        let mut check = Debounce::default();
        let samples = (0..).map(Duration::from_secs).zip("xx.xxx...x...........".chars());
        let results =
            samples.map(|(now, one)| if check.fails(one == 'x', now) { 'x' } else { '.' });
        assert_eq!(results.collect::<String>(), ".....xxxxxxxxxxxxxxx.");
    }

    #[test]
    fn the_last_server_stays_ready_only_if_its_data_can_be_read() {
        let last = |fault| Readiness { is_last: true, ..Readiness::from_iter([fault]) }.is_ready();
        assert!(last(Fault::DiskFull) && last(Fault::StoreFailing));
        assert!(!last(Fault::Draining) && !last(Fault::Rebuilding) && !last(Fault::Removed));
        assert!(!Readiness::from_iter([Fault::DiskFull]).is_ready());
    }
}
