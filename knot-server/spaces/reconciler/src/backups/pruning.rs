//! Frees the disk space of the snapshots that this server has removed from keepers, and of data that got no snapshot.
//!
//! Pruning begins between backups, and then runs next to them. The data of an interrupted backup waits for the next
//! attempt, unless the room is needed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use knot_backups::keepers::{self, Allowance, Spent, Urgency};
use knot_core::{
    id::{Id, ServerId},
    model::Space,
    replica::Replica,
};
use knot_facts::backups::members::document;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::context::Context;

const TICK: Duration = Duration::from_secs(5);
/// The time between two routine prunings. The second deletes what the first has marked an hour before.
const INTERVAL: Duration = Duration::from_secs(61 * 60);
/// The shortest time between two prunings at one keeper. Each reads all directories of the repository.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// How often the index files at a keeper are counted.
const INDEX_INTERVAL: Duration = Duration::from_secs(60);
/// The number of bytes from which the data of an unfinished backup matters.
const LARGE_UPLOAD: u64 = 8 << 20;
/// How long such data is spared after an interruption. The next attempt comes within ten minutes.
const SPARING: Duration = Duration::from_secs(15 * 60);
/// How long unfinished backups can delay a routine pruning.
const MAX_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The keepers that may have unused data of this server.
#[derive(Default)]
pub(super) struct Garbage {
    /// Those that [`run`] has not seen yet, each with whether its data must go at once.
    new: Mutex<BTreeMap<ServerId, bool>>,
    added: Notify,
    /// The keeper and the allowance of each running backup.
    uploads: Mutex<BTreeMap<Id<Space>, (ServerId, Allowance)>>,
    /// Until when each keeper retains the data of interrupted backups.
    spared: Mutex<BTreeMap<ServerId, Instant>>,
}

/// Returns whether a backup has left much data on a keeper on which it does not fit.
pub(super) fn has_overflowed(spent: Spent) -> bool {
    spent.missing > 0 && spent.sent >= LARGE_UPLOAD
}

/// Returns whether a backup has sent much data that its next attempt could use.
fn is_resumable(spent: Spent) -> bool {
    !spent.is_committed && spent.withheld == 0 && spent.sent >= LARGE_UPLOAD
}

impl Garbage {
    pub(super) fn of(replica: &Replica) -> Arc<Self> {
        replica.shared(Self::default)
    }

    pub(super) fn begin_upload(&self, space: Id<Space>, keeper: ServerId, allowance: Allowance) {
        self.uploads.lock().insert(space, (keeper, allowance));
    }

    /// Plans the pruning after the backup of a space, and returns its upload. Even a backup with a snapshot can have
    /// sent earlier versions of its files.
    pub(super) fn end_upload(&self, space: Id<Space>) -> Option<(ServerId, Spent)> {
        let (keeper, allowance) = self.uploads.lock().remove(&space)?;
        let spent = allowance.spent();
        if is_resumable(spent) {
            self.spared.lock().insert(keeper, Instant::now() + SPARING);
        }
        if spent.sent > 0 {
            self.add(keeper, has_overflowed(spent));
        }
        Some((keeper, spent))
    }

    /// Returns whether a keeper has much data whose snapshot can still come.
    fn is_spared(&self, keeper: ServerId) -> bool {
        let uploads = self.uploads.lock();
        uploads.values().any(|(to, allowance)| *to == keeper && is_resumable(allowance.spent()))
            || self.spared.lock().get(&keeper).is_some_and(|until| *until > Instant::now())
    }

    pub(super) fn add(&self, keeper: ServerId, is_urgent: bool) {
        *self.new.lock().entry(keeper).or_default() |= is_urgent;
        self.added.notify_one();
    }
}

/// The prunings that one keeper still needs.
struct Plan {
    rounds: u8,
    is_urgent: bool,
    earliest: Instant,
    next_round: Instant,
    next_count: Instant,
}

/// Prunes this server's repositories on keepers. Never returns.
pub(super) async fn run(context: &Context, garbage: &Garbage) {
    let mut plans = BTreeMap::<ServerId, Plan>::new();
    loop {
        if plans.is_empty() {
            garbage.added.notified().await;
        }
        sleep(TICK).await;
        let (new, now) = (std::mem::take(&mut *garbage.new.lock()), Instant::now());
        for (keeper, is_urgent) in new {
            let plan = plans.entry(keeper).or_insert(Plan {
                rounds: 0,
                is_urgent,
                earliest: now,
                next_round: now + INTERVAL,
                next_count: now + INDEX_INTERVAL,
            });
            (plan.rounds, plan.is_urgent) = (2, plan.is_urgent || is_urgent);
        }
        plans.retain(|keeper, plan| {
            let is_removed = context.replica.tombstone(document(*keeper)).is_some();
            !is_removed && (plan.rounds > 0 || plan.earliest > now)
        });
        for (keeper, plan) in plans.iter_mut().filter(|(_, plan)| plan.earliest <= now) {
            if let Err(error) = plan.advance(context, *keeper, garbage).await {
                plan.earliest = Instant::now() + MIN_INTERVAL;
                if !error.is_busy() && !error.is_unreachable() {
                    tracing::warn!(%keeper, %error, "freeing disk space on a keeper failed");
                }
            }
        }
    }
}

impl Plan {
    async fn advance(
        &mut self,
        context: &Context,
        keeper: ServerId,
        garbage: &Garbage,
    ) -> Result<(), keepers::Error> {
        let (backups, now) = (&context.backups, Instant::now());
        let is_urgent = self.is_urgent
            || keepers::status(&context.replica, keeper).is_some_and(|status| status.is_full);
        let is_spared = now < self.next_round + MAX_DELAY && garbage.is_spared(keeper);
        if !is_urgent && (is_spared || now < self.next_round.min(self.next_count)) {
            return Ok(());
        }
        self.next_count = now + INDEX_INTERVAL;
        if is_urgent {
            backups.prune_at(keeper, Urgency::Full).await?;
            (self.rounds, self.is_urgent) = (0, false);
        } else if self.next_round <= now {
            backups.prune_at(keeper, Urgency::Routine).await?;
            self.rounds = self.rounds.saturating_sub(1);
            self.next_round = Instant::now() + INTERVAL;
        } else if backups.is_fragmented_at(keeper).await? {
            backups.prune_at(keeper, Urgency::Routine).await?;
        } else {
            return Ok(());
        }
        self.earliest = Instant::now() + MIN_INTERVAL;
        Ok(())
    }
}
