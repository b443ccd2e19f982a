//! Decides which snapshots of a space stay: those that have a [`Reason`].
//!
//! A reason follows from a *rule*, which counts snapshots, or from a *pin*, which names one that something relies on.
//! The store and the keepers differ in their `policy`. [`Retention`] reads the pins, and `verdict` decides.
//!
//! The server that wrote a snapshot removes it. If that server was removed, the keeper does.

mod gather;
mod pins;
mod policy;
mod reason;
#[cfg(test)]
mod tests;
mod verdict;

use knot_records::{BackupReason, Snapshot};

pub use self::{
    gather::{Retention, is_awaited, why_kept},
    reason::Reason,
    verdict::Verdict,
};
use super::gaps;

/// Appends a snapshot. If the files were replaced, or a tree has lost half of its size, this
/// protects the last snapshot with all trees from before, and the last complete one.
pub fn add(snapshots: &mut Vec<Snapshot>, new: Snapshot) {
    for is_good in [Snapshot::is_complete, gaps::has_all_trees] {
        let comparable = |one: &Snapshot| is_good(one) && one.reason != BackupReason::Archived;
        if comparable(&new)
            && let Some(before) = snapshots.iter_mut().rfind(|one| comparable(one))
        {
            let is_halved = |(root, size): (_, &u64)| {
                *size > 0 && new.roots.get(root).is_none_or(|now| *now <= size / 2)
            };
            before.protected |=
                before.files_of != new.files_of || before.roots.iter().any(is_halved);
        }
    }
    snapshots.push(new);
}
