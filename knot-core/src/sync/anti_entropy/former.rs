//! The states that this replica's items have had in the last few seconds.
//!
//! While updates flow, a comparison finds every item whose update is on its way. Pulling these would make
//! both sides load their histories, for nothing: a replica lacks nothing of a state that it has had.
//!
//! Damage can take an item back to an older state. So the states expire, and a later comparison repairs it.

use std::time::Duration;

use crate::sync::{recent::Recent, tree::ItemKey};

/// How long a state is remembered at least. It is forgotten after twice this time.
const LIFETIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct FormerStates {
    digests: Recent,
    aged: Duration,
}

impl FormerStates {
    pub(super) fn insert(&mut self, key: ItemKey, digest: u64) {
        self.digests.insert((key, digest));
    }

    pub(super) fn contains(&self, key: ItemKey, digest: u64) -> bool {
        self.digests.holds(&(key, digest))
    }

    pub(super) fn tick(&mut self, now: Duration) {
        if now >= self.aged + LIFETIME {
            self.aged = now;
            self.digests.age();
        }
    }
}
