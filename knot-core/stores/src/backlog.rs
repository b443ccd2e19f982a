//! A ring buffer of the newest commits, from which the store repairs a lagging replica.

use std::collections::VecDeque;

use crate::{
    rows,
    session::{Commit, Stamp},
};

/// Maximum size of the backlog, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// Size, in bytes, up to which a repair combines commits into one.
const REPAIR_BYTES: usize = 1 << 20;

/// An unbroken chain of commits that ends at the head.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    head: Stamp,
    commits: VecDeque<Commit>,
    bytes: usize,
}

impl Backlog {
    pub(crate) fn starting_at(head: Stamp) -> Self {
        Self { head, ..Self::default() }
    }

    /// Returns the last commit that is known to have succeeded.
    pub(crate) fn head(&self) -> Stamp {
        self.head
    }

    pub(crate) fn push(&mut self, commit: Commit) {
        self.head = commit.to;
        self.bytes += rows::size(&commit.writes);
        self.commits.push_back(commit);
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.commits.pop_front()
        {
            self.bytes -= rows::size(&oldest.writes);
        }
    }

    /// Returns the next commits after `from`, combined. Returns `None` if none follows `from`.
    pub(crate) fn after(&self, from: Stamp) -> Option<Commit> {
        let mut missing = self.commits.iter().skip_while(|commit| commit.from != from);
        let mut combined = missing.next()?.clone();
        let mut bytes = rows::size(&combined.writes);
        while bytes < REPAIR_BYTES
            && let Some(next) = missing.next()
        {
            bytes += rows::size(&next.writes);
            combined.writes.extend_from_slice(&next.writes);
            combined.to = next.to;
        }
        Some(combined)
    }
}
