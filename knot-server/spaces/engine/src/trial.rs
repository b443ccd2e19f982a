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
#[non_exhaustive]
pub struct Trial {
    /// Whether a container reaches its home.
    pub home: Verdict,
    /// Whether each protection is in force.
    pub protections: BTreeMap<Protection, Verdict>,
}

impl Trial {
    /// Collects the results.
    #[must_use]
    pub fn new(home: Verdict, protections: BTreeMap<Protection, Verdict>) -> Self {
        Self { home, protections }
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
