//! Frees the disk space of the snapshots that this server has removed from keepers.

use std::{collections::BTreeMap, time::Duration};

use knot_backups::keepers::{self, Urgency};
use knot_core::id::ServerId;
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
/// The shortest time between two prunings at one keeper. Backups wait for each.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// How often the index files at a keeper are counted.
const INDEX_INTERVAL: Duration = Duration::from_secs(60);

/// The keepers that may have unused data of this server.
#[derive(Default)]
pub(super) struct Garbage {
    /// Those that [`run`] has not seen yet, each with whether its data must go at once.
    new: Mutex<BTreeMap<ServerId, bool>>,
    added: Notify,
}

impl Garbage {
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
            if let Err(error) = plan.advance(context, *keeper).await {
                plan.earliest = Instant::now() + MIN_INTERVAL;
                if !error.is_busy() && !error.is_unreachable() {
                    tracing::warn!(%keeper, %error, "freeing disk space on a keeper failed");
                }
            }
        }
    }
}

impl Plan {
    async fn advance(&mut self, context: &Context, keeper: ServerId) -> Result<(), keepers::Error> {
        let (backups, now) = (&context.backups, Instant::now());
        let is_urgent = self.is_urgent
            || keepers::status(&context.replica, keeper).is_some_and(|status| status.is_full);
        if !is_urgent && now < self.next_round.min(self.next_count) {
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
