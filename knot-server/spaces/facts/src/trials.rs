//! The results of the trials in which a server tries its engines with throwaway containers.
//!
//! The results are presence: after a restart, the firewall and the engine may be different.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::{DocId, Kind, ServerId},
    replica::{EditError, Replica},
};
use knot_engine::trial::{Protection, Trial, Verdict};
use serde::{Deserialize, Serialize};

/// The last trials of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether the server runs trials without being told to.
    pub is_routine: bool,
    /// The number of the last request that these results answer.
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
    /// Set if containers reach no other machine.
    pub way_out: Option<String>,
    /// The engine's message, if it cannot create a network.
    pub network: Option<String>,
    /// Set if a container has reached the network of another user.
    pub separation: Option<String>,
    /// The limits that were not in force, by their name in templates.
    pub limits: BTreeMap<String, String>,
    /// The reasons why checks could not be made.
    pub unchecked: BTreeSet<String>,
}

impl Flaws {
    /// Returns the flaws that a trial has found.
    pub fn of(trial: Trial) -> Self {
        let mut flaws = Self { network: trial.network_failure, ..Self::default() };
        if flaws.network.is_some() {
            return flaws;
        }
        flaws.home = flaws.judge(trial.home);
        flaws.way_out = trial.way_out.and_then(|verdict| flaws.judge(verdict));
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

    /// Returns whether any check has failed or was not made.
    pub fn any(&self) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_network_is_the_only_flaw_and_proves_no_protection() {
        let trial = Trial::without_network("a".to_owned());
        assert!(
            Protection::ALL.iter().all(|one| matches!(trial.protections[one], Verdict::Unknown(_)))
        );
        assert_eq!(Flaws::of(trial), Flaws { network: Some("a".to_owned()), ..Flaws::default() });
    }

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
