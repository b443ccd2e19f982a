//! The shared state of a gate: its current rules, and its reports.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};

use knot_input::address::HostPort;
use knot_protocol::agent::{
    gate::{REFUSED, Rules},
    gate_events::Event,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{events::Events, policy::Policy};

/// How often open connections check the rules.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the rules may be unreadable. The home replaces their file, which takes a moment.
const MAX_FAILED_TIME: Duration = Duration::from_secs(5);
/// The number of recent refusals that are not reported again.
const MAX_RECENT: usize = 16;
/// Maximum number of reports. A space must not fill the disk of its host.
const MAX_REPORTS: usize = 2_000;

type Source = Box<dyn Fn() -> io::Result<Vec<u8>> + Send + Sync>;

pub(crate) struct State {
    source: Source,
    reading: Mutex<Reading>,
    report: Mutex<Report>,
}

/// The last attempt to read the rules.
#[derive(Clone)]
struct Reading {
    at: Instant,
    failing_since: Option<Instant>,
    policy: Arc<Policy>,
}

struct Report {
    to: Box<dyn Write + Send>,
    recent: VecDeque<HostPort>,
    count: usize,
    events: Events,
}

impl State {
    pub(crate) fn new(source: Source, report: Box<dyn Write + Send>) -> Self {
        let report =
            Report { to: report, recent: VecDeque::new(), count: 0, events: Events::default() };
        let reading = Reading { at: Instant::now(), failing_since: None, policy: Arc::default() };
        let state = Self { source, reading: reading.into(), report: report.into() };
        state.read_policy();
        state
    }

    /// Reads the rules again. If that keeps failing, only the agent gets through.
    pub(crate) fn read_policy(&self) -> Arc<Policy> {
        let read =
            (self.source)().ok().and_then(|json| serde_json::from_slice::<Rules>(&json).ok());
        let Reading { at, failing_since, policy } = &mut *self.reading.lock();
        *at = Instant::now();
        *failing_since = read.is_none().then(|| failing_since.unwrap_or(*at));
        let has_failed = failing_since.is_some_and(|since| since.elapsed() > MAX_FAILED_TIME);
        let closed = has_failed.then(|| {
            let mut rules = policy.rules.clone();
            rules.allowed.clear();
            rules
        });
        if let Some(rules) = read.or(closed).filter(|rules| *rules != policy.rules) {
            *policy = Arc::new(Policy::new(rules));
        }
        Arc::clone(policy)
    }

    /// Returns rules that are at most [`RECHECK_INTERVAL`] old.
    pub(crate) fn policy(&self) -> Arc<Policy> {
        let Reading { at, policy, .. } = self.reading.lock().clone();
        if at.elapsed() < RECHECK_INTERVAL { policy } else { self.read_policy() }
    }

    /// Reports a connection or its refusal for the owner's review, once for each destination.
    pub(crate) fn record(&self, event: Event) {
        let mut report = self.report.lock();
        if let Some(line) = report.events.line(event) {
            let _ = report.to.write_all(line.as_bytes());
        }
    }

    /// Tells the home about a refusal.
    pub(crate) fn report(&self, to: &HostPort) {
        let mut report = self.report.lock();
        if report.count >= MAX_REPORTS || report.recent.contains(to) {
            return;
        }
        report.count += 1;
        report.recent.truncate(MAX_RECENT - 1);
        report.recent.push_front(to.clone());
        // The program gets its own message anyway.
        let _ = report.to.write_all(format!("{REFUSED}{to}\n").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rules_that_stay_unreadable_allow_nothing() {
        static IS_BROKEN: AtomicBool = AtomicBool::new(false);
        let source = || {
            Ok(if IS_BROKEN.load(Ordering::Relaxed) {
                "{"
            } else {
                r#"{"allowed": ["a.example"]}"#
            }
            .into())
        };
        let state = State::new(Box::new(source), Box::new(io::sink()));
        IS_BROKEN.store(true, Ordering::Relaxed);
        assert_eq!(state.read_policy().rules.allowed, ["a.example"]);
        tokio::time::advance(2 * MAX_FAILED_TIME).await;
        assert!(state.policy().rules.allowed.is_empty());
        IS_BROKEN.store(false, Ordering::Relaxed);
        assert_eq!(state.read_policy().rules.allowed, ["a.example"]);
    }
}
