//! Tells a task which spaces to look at next: changed ones, failed ones, and from time to time all.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::from_fn,
    time::Duration,
};

use knot_backups::volumes::catalogue;
use knot_core::{
    id::{Id, Kind},
    model::{KeeperSettings, Space},
    replica::{Replica, Watch},
    schema::Entity as _,
};
use tokio::time::{Instant, sleep, timeout_at};

/// Minimum time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// The time between two rounds over all spaces, and the longest delay after a failure.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The delay after a space's first failure. Each further one is twice as long.
const FIRST_DELAY: Duration = Duration::from_secs(5);

/// The schedule of one task.
pub(super) struct Rounds {
    replica: Replica,
    watch: Watch,
    next_complete: Instant,
    /// The time of each failed space's next attempt, and the delay before it.
    retries: BTreeMap<Id<Space>, (Instant, Duration)>,
}

impl Rounds {
    /// Follows spaces, and the subjects of these kinds, which have the ids of spaces.
    pub(super) fn new(replica: &Replica, kinds: &[Kind]) -> Self {
        let mut kinds = kinds.to_vec();
        kinds.extend([Space::KIND, KeeperSettings::KIND]);
        Self {
            replica: replica.clone(),
            watch: replica.watch(&kinds),
            next_complete: Instant::now(),
            retries: BTreeMap::new(),
        }
    }

    /// Waits for the next round. Returns its spaces, and whether it is one over all spaces.
    pub(super) async fn next(&mut self) -> (BTreeSet<Id<Space>>, bool) {
        sleep(PAUSE).await;
        let due = self.retries.values().map(|(due, _)| *due).fold(self.next_complete, Ord::min);
        let first = timeout_at(due, self.watch.next()).await.ok();
        let (now, mut spaces) = (Instant::now(), BTreeSet::from_iter(self.retries.keys().copied()));
        let mut is_complete = self.next_complete <= now;
        for changed in first.into_iter().chain(from_fn(|| self.watch.try_next())) {
            let subject = changed.subject();
            if subject.kind == KeeperSettings::KIND {
                is_complete = true;
            } else {
                spaces.insert(Id::from_uuid(subject.uuid));
            }
        }
        if is_complete {
            self.next_complete = now + INTERVAL;
            spaces.extend(catalogue::spaces(&self.replica));
        }
        spaces.retain(|space| self.retries.get(space).is_none_or(|(due, _)| *due <= now));
        (spaces, is_complete)
    }

    /// Notes the result for a space of a round.
    pub(super) fn note(&mut self, space: Id<Space>, has_failed: bool) {
        let last = self.retries.remove(&space);
        if has_failed {
            let delay = last.map_or(FIRST_DELAY, |(_, delay)| (delay * 2).min(INTERVAL));
            self.retries.insert(space, (Instant::now() + delay, delay));
        }
    }
}
