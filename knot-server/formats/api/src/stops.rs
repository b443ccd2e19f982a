//! Stops that are known in advance, and the work that a deletion would lose.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::counted;

/// The next stop of a running space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NextStop {
    /// The time, by the home's clock.
    pub at: String,
    /// The time to which users may postpone it.
    pub latest: String,
    /// Why it stops, as a clause that can follow "because".
    pub cause: String,
}

/// A request to postpone the next stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Postpone {
    /// By how many seconds; by default an hour, or as much as the template allows.
    pub seconds: Option<u32>,
}

/// The work in a space's checkout that its git host lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Work {
    /// Whether the numbers are known. They are not without a repository, after a crash, or if the check has failed.
    pub known: bool,
    /// The number of changed and new files. A new directory counts as one.
    pub uncommitted: u16,
    /// The number of commits that no branch of a remote has.
    pub unpushed: u16,
    /// The number of stashes, including the changes that a rebase or a merge has put aside.
    pub stashed: u16,
    /// The number of worktrees with an unfinished rebase, merge, cherry-pick, revert, `git am` or bisection.
    pub unfinished: u16,
}

impl Work {
    /// Returns the work in words, such as `2 uncommitted files and 1 unpushed commit`; `None` if there is none.
    pub fn summary(&self) -> Option<String> {
        let parts = [
            (self.uncommitted, "uncommitted file"),
            (self.unpushed, "unpushed commit"),
            (self.stashed, "stashed change"),
            (self.unfinished, "unfinished git operation"),
        ];
        let parts = parts.into_iter().filter(|(count, _)| *count > 0);
        let mut parts: Vec<_> =
            parts.map(|(count, noun)| counted(usize::from(count), noun)).collect();
        let last = parts.pop()?;
        Some(if parts.is_empty() { last } else { format!("{} and {last}", parts.join(", ")) })
    }
}
