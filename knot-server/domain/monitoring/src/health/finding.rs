//! One thing that is wrong in a cluster, and how severe it is.

use std::collections::BTreeSet;

use serde::Serialize;

/// Maximum number of names in a sentence.
const MAX_NAMES: usize = 5;
/// The prefix of the keys of zones for whose spaces the other zones have no room.
pub(super) const CAPACITY: &str = "capacity/";
/// The prefix of the keys of unreachable servers.
pub(super) const OFFLINE: &str = "offline/";
/// The end of the keys of servers whose paths drop large packets.
pub(super) const PACKET_SIZE: &str = "packet-size";
/// The prefix of the keys of nodes that their engine cannot reach.
pub(super) const SILENT_NODE: &str = "silent-node/";

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something does not work.
    Problem,
    /// Everything works for now.
    Warning,
}

/// Something that an operator should know. Commands in the texts are between backticks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Identifies the finding on every server while its texts change, such as `offline/athens-1`.
    pub key: String,
    /// How urgent it is.
    pub severity: Severity,
    /// What is wrong.
    pub what: String,
    /// Whom it affects, and how.
    pub effect: String,
    /// What to do.
    pub remedy: String,
}

impl Finding {
    /// Returns whether it reports a server that cannot be reached.
    pub fn is_offline_server(&self) -> bool {
        self.key.starts_with(OFFLINE)
    }

    /// Returns whether it reports a node of Nomad that does not answer.
    pub fn is_silent_node(&self) -> bool {
        self.key.starts_with(SILENT_NODE)
    }

    /// Returns whether the cluster's channels must learn of it. Missing capacity breaks nothing yet, but
    /// it is too late to add some once a zone has failed.
    pub fn is_alarm(&self) -> bool {
        self.severity == Severity::Problem || self.key.starts_with(CAPACITY)
    }
}

pub(super) fn problem(
    key: impl Into<String>,
    what: String,
    effect: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding {
        key: key.into(),
        severity: Severity::Problem,
        what,
        effect: effect.into(),
        remedy: remedy.into(),
    }
}

pub(super) fn warning(
    key: impl Into<String>,
    what: String,
    effect: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding { severity: Severity::Warning, ..problem(key, what, effect, remedy) }
}

/// Lists the first few names, and counts the others.
pub fn some_of(names: &BTreeSet<String>) -> String {
    let listed = names.iter().take(MAX_NAMES).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}
