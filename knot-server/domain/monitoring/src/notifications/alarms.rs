//! Decides which alarms a server sends to one channel, and when. This is a pure state machine.
//!
//! Each server publishes a [`Ledger`] of what it has sent. An alarm is due while the findings differ from
//! the newest entries of all ledgers. So there is no queue, and any server can continue for another.
//! During a partition, each side sends what it finds.

use std::{collections::BTreeMap, time::Duration};

use knot_core::{backoff::Backoff, clock::Timestamp};
use serde::{Deserialize, Serialize};

use crate::health::Finding;

/// How often to repeat an alarm while its problem lasts.
const REPEAT_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The pauses after failures to send.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5 * 60));
/// Maximum number of raised alarms. Further problems wait until others are resolved.
const MAX_RAISED: usize = 100;

/// News about a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Alarm {
    /// The key of the finding.
    key: String,
    pub(super) state: State,
    pub(super) what: String,
    /// The effect and the remedy; empty once the problem is resolved.
    pub(super) advice: String,
    /// The number for its entry in the ledger.
    #[serde(skip)]
    number: u64,
}

/// The reason for sending an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Raised,
    Repeated,
    Resolved,
}

/// The last alarm for each key that one server has sent to a channel.
pub type Ledger = BTreeMap<String, Sent>;

/// An entry of a [`Ledger`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    /// Larger than the numbers of all entries for this key that the sender knew.
    number: u64,
    state: State,
    what: String,
    at: Timestamp,
}

impl Sent {
    fn is_raised(&self) -> bool {
        self.state != State::Resolved
    }

    /// Orders the entries of a key. After a tie, the channel may still consider the alarm raised.
    fn rank(&self) -> (u64, bool, Timestamp) {
        (self.number, self.is_raised(), self.at)
    }
}

/// The state of the cluster, as this server sees it.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The findings that deserve an alarm.
    pub findings: Vec<Finding>,
    /// The prefixes of keys that this server cannot check. Their alarms stay raised.
    pub unchecked: Vec<String>,
    /// The time by this server's clock.
    pub time: Timestamp,
    /// The time since this server started, for delays.
    pub uptime: Duration,
}

/// The alarms of one server for one channel.
#[derive(Debug, Default)]
pub struct Alarms {
    ledger: Ledger,
    /// The uptime from which each alarm has been unsent.
    unsent_since: BTreeMap<String, Duration>,
    /// The number of failures in a row.
    failures: u64,
    retry_at: Duration,
}

impl Alarms {
    /// Continues with the ledger of this server's last run.
    pub fn new(ledger: Ledger) -> Self {
        Self { ledger, ..Self::default() }
    }

    /// Returns what this server has sent, which it must publish.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the alarms that no server has sent for `delay`. `others` are the other members' ledgers.
    pub fn due(&mut self, seen: &Observation, others: &[&Ledger], delay: Duration) -> Vec<Alarm> {
        let mut last = newest(others);
        // A resolved alarm is needed only until the older entries of other servers are gone.
        self.ledger.retain(|key, own| {
            last.get(key).map_or(own.is_raised(), |other| own.rank() >= other.rank())
        });
        last.extend(self.ledger.clone());
        let mut alarms = raised(seen, &last);
        alarms.extend(resolved(seen, &last));
        self.unsent_since.retain(|key, _| alarms.iter().any(|alarm| alarm.key == *key));
        alarms.retain(|alarm| {
            let since = self.unsent_since.entry(alarm.key.clone()).or_insert(seen.uptime);
            seen.uptime >= self.retry_at.max(*since + delay)
        });
        alarms
    }

    /// Records that the channel has accepted alarms.
    pub fn sent(&mut self, alarms: Vec<Alarm>, seen: &Observation) {
        self.failures = 0;
        for Alarm { key, state, what, number, .. } in alarms {
            self.unsent_since.remove(&key);
            self.ledger.insert(key, Sent { number, state, what, at: seen.time });
        }
    }

    /// Records that the channel has not accepted the alarms.
    pub fn failed(&mut self, seen: &Observation) {
        self.retry_at = seen.uptime + RETRY_DELAYS.delay(self.failures);
        self.failures += 1;
    }
}

fn newest(ledgers: &[&Ledger]) -> Ledger {
    let mut newest = Ledger::new();
    for (key, sent) in ledgers.iter().copied().flatten() {
        if newest.get(key).is_none_or(|other| other.rank() < sent.rank()) {
            newest.insert(key.clone(), sent.clone());
        }
    }
    newest
}

/// Returns the alarms for problems that are new, or were last sent a day ago.
fn raised(seen: &Observation, last: &Ledger) -> Vec<Alarm> {
    let mut room = MAX_RAISED.saturating_sub(last.values().filter(|sent| sent.is_raised()).count());
    // An entry from a clock that was far ahead must not silence the alarm.
    let recent = seen.time.minus(REPEAT_INTERVAL)..seen.time.plus(REPEAT_INTERVAL);
    let alarm = |Finding { key, what, effect, remedy, .. }: &Finding| {
        let state = match last.get(key).filter(|sent| sent.is_raised()) {
            Some(sent) if recent.contains(&sent.at) => return None,
            Some(_) => State::Repeated,
            None => {
                room = room.checked_sub(1)?;
                State::Raised
            }
        };
        let number = last.get(key).map_or(0, |sent| sent.number.saturating_add(1));
        let advice = format!("{effect} {remedy}");
        Some(Alarm { key: key.clone(), state, what: what.clone(), advice, number })
    };
    seen.findings.iter().filter_map(alarm).collect()
}

/// Returns the alarms for problems that have ended.
fn resolved(seen: &Observation, last: &Ledger) -> impl Iterator<Item = Alarm> {
    let may_last = |key: &str| {
        seen.findings.iter().any(|finding| finding.key == key)
            || seen.unchecked.iter().any(|prefix| key.starts_with(prefix))
    };
    let ended = last.iter().filter(move |(key, sent)| sent.is_raised() && !may_last(key));
    ended.map(|(key, sent)| Alarm {
        key: key.clone(),
        state: State::Resolved,
        what: sent.what.clone(),
        advice: String::new(),
        number: sent.number.saturating_add(1),
    })
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};
    use crate::health::Severity;

    fn seen(seconds: u64, is_full: bool) -> Observation {
        let [key, what, effect, remedy] = ["server/a/disk", "", "", ""].map(str::to_owned);
        let finding = Finding { key, severity: Severity::Problem, what, effect, remedy };
        let (findings, uptime) =
            (Vec::from_iter(is_full.then_some(finding)), Duration::from_secs(seconds));
        Observation { findings, unchecked: Vec::new(), time: Timestamp(0).plus(uptime), uptime }
    }

    fn send(
        alarms: &mut Alarms,
        seen: &Observation,
        others: &[&Ledger],
        delay: u64,
    ) -> Option<State> {
        let due = alarms.due(seen, others, Duration::from_secs(delay));
        let state = due.first().map(|alarm| alarm.state);
        alarms.sent(due, seen);
        state
    }

    #[test]
    fn only_a_lasting_problem_is_raised_repeated_daily_and_resolved() {
        let mut alarms = Alarms::default();
        let is_full = |at| matches!(at, 0..50 | 100..500 | 550..100_000);
        let step = |at| Some((at, send(&mut alarms, &seen(at, is_full(at)), &[], 60)?));
        let sent: Vec<_> = (0..200_000).step_by(10).filter_map(step).collect();
        assert_eq!(sent, [(160, Raised), (86_630, Repeated), (100_060, Resolved)]);
    }

    #[test]
    fn another_server_continues_without_repeating_and_both_forget_the_alarm() {
        let (mut a, mut b) = <(Alarms, Alarms)>::default();
        assert_eq!(send(&mut a, &seen(0, true), &[b.ledger()], 0), Some(Raised));
        assert_eq!(send(&mut b, &seen(1, true), &[a.ledger()], 0), None);
        let cut_off = Observation { unchecked: vec!["server/a/".to_owned()], ..seen(2, false) };
        assert_eq!(send(&mut b, &cut_off, &[a.ledger()], 0), None);
        assert_eq!(send(&mut b, &seen(3, false), &[a.ledger()], 0), Some(Resolved));
        for at in 4..6 {
            assert_eq!(send(&mut b, &seen(at, false), &[a.ledger()], 0), None);
            assert_eq!(send(&mut a, &seen(at, false), &[b.ledger()], 0), None);
        }
        assert!(a.ledger().is_empty() && b.ledger().is_empty());
    }

    #[test]
    fn the_pause_between_attempts_doubles_up_to_a_limit() {
        let (mut alarms, mut attempts) = (Alarms::default(), Vec::new());
        for at in 0..1_200 {
            if !alarms.due(&seen(at, true), &[], Duration::ZERO).is_empty() {
                alarms.failed(&seen(at, true));
                attempts.push(at);
            }
        }
        assert_eq!(attempts, [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1_111]);
    }
}
