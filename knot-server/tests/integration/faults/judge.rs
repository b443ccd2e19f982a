//! The rows of the table, and their judge.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::park_timeout,
    time::{Duration, Instant},
};

use knot_test_support::wait::TIMEOUT;
use serde_json::{Value, json};

use super::site::Site;

/// The pause after each look at a cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of looks in a minute. On a busy machine, each takes longer, and so does the minute.
const LOOKS: usize = 60;
/// The number of looks for which a harmless fault must raise nothing.
const QUIET_LOOKS: usize = 20;
/// How many lines of the first server's log a failed row prints.
const LOG_LINES: usize = 25;

pub(super) struct Fault {
    pub(super) name: &'static str,
    change: Change,
    pub(super) verdict: Verdict,
    /// Panics unless all else holds that the row promises while its fault lasts.
    check: fn(&Site),
}

/// How to cause a fault, and how to repair it.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Scripts(&'static str, &'static str),
    Calls(fn(&mut Site), fn(&mut Site)),
}

#[derive(Clone, Copy)]
pub(super) enum Verdict {
    /// Users can work, `doctor` has no problem, and no alarm arrives.
    Unnoticed,
    /// The same, but `doctor` has a warning with this key and these words.
    Warned(&'static str, &'static str),
    /// `doctor` has a problem with this key and these words, and its alarm arrives.
    Named(&'static str, &'static str),
}

impl Verdict {
    pub(super) fn key(self) -> Option<&'static str> {
        match self {
            Self::Unnoticed => None,
            Self::Warned(key, _) | Self::Named(key, _) => Some(key),
        }
    }
}

pub(super) const fn fault(name: &'static str, change: Change, verdict: Verdict) -> Fault {
    Fault { name, change, verdict, check: |_| () }
}

impl Fault {
    pub(super) const fn and(self, check: fn(&Site)) -> Self {
        Self { check, ..self }
    }

    fn check_verdict(&self, site: &Site) -> Result<(), String> {
        site.begin_writes();
        let alarms = site.pager.history().len();
        match self.verdict {
            Verdict::Named(key, words) => {
                within_a_minute(|| {
                    check_finding(site, "problem", key, words)?;
                    let raised = site.pager.raised();
                    let has_arrived = raised.iter().any(|one| one == key);
                    has_arrived.then_some(()).ok_or_else(|| format!("no alarm, only {raised:?}"))
                })?;
                (self.check)(site);
                return Ok(());
            }
            Verdict::Warned(key, words) => {
                within_a_minute(|| check_finding(site, "warning", key, words))?;
            }
            Verdict::Unnoticed => {}
        }
        site.work();
        (self.check)(site);
        for _ in 0..QUIET_LOOKS {
            check_quiet(site, None)?;
            park_timeout(PAUSE);
        }
        let new = site.pager.history().split_off(alarms);
        new.is_empty().then_some(()).ok_or_else(|| format!("false alarms: {:#}", json!(new)))
    }
}

/// Runs the rows one after another, and then fails if one has failed. Only a failed repair ends the run early.
pub(super) fn judge(site: &mut Site, faults: &[&Fault]) {
    wait_until_quiet(site);
    let mut failed = Vec::<&str>::new();
    for fault in faults {
        let (began, mut held) = (Instant::now(), None);
        let verdict = attempt(|| {
            match fault.change {
                Change::Scripts(cause, repair) => held = Some(site.hold(cause, repair)),
                Change::Calls(cause, _) => cause(site),
            }
            fault.check_verdict(site)
        });
        report(site, fault.name, began, &verdict);
        let began = Instant::now();
        let repaired = attempt(|| {
            if let Some(held) = held {
                held.repair();
            } else if let Change::Calls(_, repair) = fault.change {
                repair(site);
            }
            within_a_minute(|| check_quiet(site, fault.verdict.key()))
        });
        report(site, &format!("the repair of {}", fault.name), began, &repaired);
        failed.extend((verdict.is_err() || repaired.is_err()).then_some(fault.name));
        assert!(repaired.is_ok(), "failed, the last one at its repair: {}", failed.join(","));
    }
    assert!(failed.is_empty(), "failed: {}", failed.join(","));
}

/// Waits until `doctor` has no problem, and all alarms are resolved.
pub(super) fn wait_until_quiet(site: &Site) {
    if let Err(why) = within_a_minute(|| check_quiet(site, None)) {
        panic!("{why}");
    }
}

/// The panic's message is printed as usual.
fn attempt(step: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|_| Err("see the panic above".to_owned()))
}

fn report(site: &Site, step: &str, began: Instant, outcome: &Result<(), String>) {
    let seconds = began.elapsed().as_secs();
    let Err(why) = outcome else {
        println!("passed after {seconds} s: {step}");
        return;
    };
    let log = site.cluster.servers[0].log();
    let lines = Vec::from_iter(log.lines().map(str::trim));
    let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
    println!("FAILED after {seconds} s: {step}: {why}\n--- alpha\n{end}");
}

/// Returns the first success, or the last failure.
fn within_a_minute(mut look: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let began = Instant::now();
    for _ in 0..LOOKS {
        if look().is_ok() {
            return Ok(());
        }
        if began.elapsed() > TIMEOUT {
            break;
        }
        park_timeout(PAUSE);
    }
    look()
}

/// Checks that a finding has these words, and names the server or channel of its key.
fn check_finding(site: &Site, severity: &str, key: &str, words: &str) -> Result<(), String> {
    let (findings, subject) = (site.findings()?, key.split('/').nth(1).unwrap());
    let fits = |finding: &Value| {
        let [what, remedy] = ["what", "remedy"].map(|part| finding[part].as_str().unwrap());
        finding["key"] == key
            && finding["severity"] == severity
            && what.contains(subject)
            && (what.contains(words) || remedy.contains(words))
    };
    if findings.iter().any(fits) {
        return Ok(());
    }
    Err(format!("doctor has no {severity} {key} with `{words}`: {:#}", json!(findings)))
}

/// Checks that `doctor` has no problem and no warning with this key, and that all alarms are resolved.
fn check_quiet(site: &Site, key: Option<&str>) -> Result<(), String> {
    let (findings, raised) = (site.findings()?, site.pager.raised());
    let counts = |one: &Value| one["severity"] == "problem" || one["key"].as_str() == key;
    if raised.is_empty() && !findings.iter().any(counts) {
        return Ok(());
    }
    Err(format!("the raised alarms are {raised:?}, and doctor says {:#}", json!(findings)))
}
