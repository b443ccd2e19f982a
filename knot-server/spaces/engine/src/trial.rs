//! The results of a trial, in which throwaway containers try the paths and the protections of an engine.

use std::collections::BTreeMap;

/// A restriction that knot requests from an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// A container does not reach the network of another user.
    Separation,
    /// The limit `memory`.
    Memory,
    /// The limit `cpus`.
    Cpus,
    /// The limit `max_processes`.
    Processes,
}

impl Protection {
    /// Every protection.
    pub const ALL: [Self; 4] = [Self::Separation, Self::Memory, Self::Cpus, Self::Processes];
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The path works, or the protection is in force.
    Passed,
    /// The trial has observed a fault.
    Failed {
        /// The observation, for users.
        problem: String,
        /// The advice for an operator.
        remedy: String,
    },
    /// The check could not be made, for this reason. That proves nothing.
    Unknown(String),
}

/// The results of one trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// Whether a container reaches its home.
    pub home: Verdict,
    /// Whether a container reaches other machines; `None` if there is no server to try that with.
    pub way_out: Option<Verdict>,
    /// The engine's message, if it cannot create a network. No other check was made then.
    pub network_failure: Option<String>,
    /// Whether each protection is in force.
    pub protections: BTreeMap<Protection, Verdict>,
}

impl Trial {
    /// Collects the results.
    #[must_use]
    pub fn new(home: Verdict, protections: BTreeMap<Protection, Verdict>) -> Self {
        Self { home, way_out: None, network_failure: None, protections }
    }

    /// Returns the results of a trial for which the engine has created no network.
    #[must_use]
    pub fn without_network(cause: String) -> Self {
        let unknown = Verdict::Unknown(format!("the engine cannot create a network: {cause}"));
        let protections = Protection::ALL.map(|one| (one, unknown.clone()));
        Self { network_failure: Some(cause), ..Self::new(unknown, protections.into()) }
    }
}

/// Settings of the server's machine on which a trial depends, and which are cheap to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Whether `net.ipv4.ip_forward` was read as 0.
    pub is_forwarding_off: bool,
    /// Whether knot's firewall rule was found. A flush removes it together with those of the engine.
    pub has_rule: bool,
}

impl Surroundings {
    /// Returns whether a trial may now have other results than before.
    #[must_use]
    pub fn outdates(self, before: Self) -> bool {
        // Trials and starts install the rule, so only its loss is news.
        self.is_forwarding_off != before.is_forwarding_off || (before.has_rule && !self.has_rule)
    }
}

/// How certain a start must be of its protections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrutiny {
    /// A trial is needed only if the engine's description of itself raises a doubt.
    IfDoubtful,
    /// Only a trial counts.
    Always,
}
