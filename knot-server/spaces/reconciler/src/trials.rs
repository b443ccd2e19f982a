//! Decides when this server tries its engines with throwaway containers, and publishes the results.
//!
//! The results are presence: after a restart, the firewall and the engine may be different.

mod schedule;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::{
    id::{DocId, Kind, ServerId},
    net::Net,
    replica::{EditError, Replica},
    with_causes,
};
use knot_engine::{
    Platform,
    trial::{Protection, Trial, Verdict},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use self::schedule::Schedule;
use crate::{engines::Engines, freshness::DataFreshness, protections::try_engine};

/// How often to check whether a trial is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The last trials of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether the server runs trials without being told to.
    pub is_routine: bool,
    /// The number of the last [`request`] that these results answer.
    pub served: u64,
    /// The results, by the name of their platform.
    pub engines: BTreeMap<String, Flaws>,
}

/// The checks that an engine has not passed. Each text has an observation and its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flaws {
    /// Set if a container has not reached its home.
    pub home: Option<String>,
    /// Set if a container has reached the network of another user.
    pub separation: Option<String>,
    /// The limits that were not in force, by their name in templates.
    pub limits: BTreeMap<String, String>,
    /// The reasons why checks could not be made.
    pub unchecked: BTreeSet<String>,
}

impl Flaws {
    fn of(trial: Trial) -> Self {
        let mut flaws = Self::default();
        flaws.home = flaws.judge(trial.home);
        for (protection, verdict) in trial.protections {
            let Some(text) = flaws.judge(verdict) else { continue };
            match protection {
                Protection::Separation => flaws.separation.replace(text),
                Protection::Memory => flaws.limits.insert("memory".to_owned(), text),
                Protection::Cpus => flaws.limits.insert("cpus".to_owned(), text),
                Protection::Processes => flaws.limits.insert("max_processes".to_owned(), text),
            };
        }
        flaws
    }

    /// Returns the text of a failed check, and notes a check that was not made.
    fn judge(&mut self, verdict: Verdict) -> Option<String> {
        match verdict {
            Verdict::Passed => None,
            Verdict::Failed { problem, remedy } => Some(format!("{problem}; {remedy}")),
            Verdict::Unknown(why) => {
                self.unchecked.insert(why);
                None
            }
        }
    }

    fn any(&self) -> bool {
        *self != Self::default()
    }
}

impl Report {
    /// Returns the report of this server or a linked one; an empty one if there is none.
    pub fn of(replica: &Replica, server: ServerId) -> Self {
        replica
            .presence::<Self>(subject(server))
            .pop()
            .map(|(_, report)| report)
            .unwrap_or_default()
    }

    /// Publishes the report of this server.
    ///
    /// # Errors
    /// The replica has stopped.
    pub async fn publish(&self, replica: &Replica) -> Result<(), EditError> {
        replica.publish_presence(subject(replica.me()), Some(self)).await
    }

    /// Returns whether each run of `doctor` should request a trial. It must not show a flaw that was mended.
    pub fn invites_trial(&self) -> bool {
        self.is_routine || self.engines.values().any(Flaws::any)
    }
}

fn subject(server: ServerId) -> DocId {
    DocId { kind: const { Kind::new("trial") }, uuid: server.0 }
}

/// The number of requests so far.
#[derive(Default)]
struct Requests(watch::Sender<u64>);

/// Requests a new trial of this server's engines. Returns the number that [`Report::served`] then reaches,
/// or `None` while the server runs no spaces.
pub fn request(replica: &Replica) -> Option<u64> {
    let requests = replica.shared(Requests::default);
    requests.0.send_modify(|count| *count = count.saturating_add(1));
    let number = *requests.0.borrow();
    (!requests.0.is_closed()).then_some(number)
}

/// Runs the trials that are requested or due, until the future is dropped.
pub async fn run(net: Net, engines: Engines, freshness: DataFreshness, is_routine: bool) {
    let replica = net.keyring().replica();
    let mut requests = replica.shared(Requests::default).0.subscribe();
    let mut schedule = Schedule::new(is_routine);
    let mut report = Report { is_routine, ..Report::default() };
    loop {
        if report != Report::of(replica, replica.me()) {
            report.publish(replica).await.ok();
        }
        if *requests.borrow_and_update() == report.served {
            timeout(CHECK_INTERVAL, requests.changed()).await.ok();
        }
        // A later request needs a later trial: the operator may have mended something in between.
        let requested = *requests.borrow();
        let mut usable = engines.watch().borrow().responding.clone();
        usable.retain(|platform| platform.runs_containers() && freshness.now().may_act());
        report
            .engines
            .retain(|name, _| name.parse::<Platform>().is_ok_and(|on| usable.contains(&on)));
        let due = schedule.due(&usable, requested > report.served, Instant::now());
        let trials = Vec::from_iter(due.iter().map(|platform| attempt(&net, &engines, *platform)));
        let results = join_all(trials).await;
        for (platform, flaws) in due.into_iter().zip(results) {
            schedule.note(platform, flaws.as_ref().is_some_and(Flaws::any), Instant::now());
            let Some(flaws) = flaws else { continue };
            if flaws.any() && report.engines.get(&platform.to_string()) != Some(&flaws) {
                tracing::warn!(%platform, ?flaws, "an engine has not passed its trial");
            }
            report.engines.insert(platform.to_string(), flaws);
        }
        report.served = requested;
    }
}

/// Tries one engine. Returns `None` if its platform has no trial.
async fn attempt(net: &Net, engines: &Engines, platform: Platform) -> Option<Flaws> {
    match try_engine(net, &**engines.driver(platform)?).await {
        Ok(trial) => trial.map(Flaws::of),
        Err(error) => Some(Flaws { unchecked: [with_causes(&error)].into(), ..Flaws::default() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_was_not_made_neither_passes_nor_fails() {
        assert!(!Flaws::of(Trial::new(Verdict::Passed, BTreeMap::new())).any());
        let failed = Verdict::Failed { problem: "a".to_owned(), remedy: "b".to_owned() };
        let protections = [
            (Protection::Separation, Verdict::Unknown("c".to_owned())),
            (Protection::Cpus, failed),
        ];
        let expected = Flaws {
            limits: [("cpus".to_owned(), "a; b".to_owned())].into(),
            unchecked: ["c".to_owned()].into(),
            ..Flaws::default()
        };
        assert_eq!(Flaws::of(Trial::new(Verdict::Passed, protections.into())), expected);
    }
}
