//! Removes the snapshots that this server no longer has to keep in the store, and prunes its repository.
//!
//! Pruning runs daily, and up to hourly after 500 backups. A backup of changes is removed without a
//! day of grace, unless it is the last of its day. So a server that was cut off can list one that
//! no longer exists, and a restore then takes the newest one before it.

use std::{collections::BTreeSet, time::Duration};

use knot_backups::{
    keepers::{self, Mode, Place},
    volumes::{
        catalogue,
        retention::{Retention, Verdict},
    },
};
use knot_core::{id::Id, model::Space};
use knot_facts::failure::Failure;
use tokio::time::{Instant, sleep};

use super::record::{self, Event};
use crate::context::Context;

/// How often retention is applied to all spaces, in addition to each backup.
const INTERVAL: Duration = Duration::from_secs(60 * 60);
const PRUNE_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Applies retention and prunes. Never returns.
pub(super) async fn run(context: &Context) {
    let mut next_prune = Instant::now();
    loop {
        sleep(INTERVAL).await;
        let is_on =
            keepers::mode(&context.replica) == Mode::Store && context.freshness.now().may_act();
        if is_on && let Err(Failure(why)) = round(context, &mut next_prune).await {
            tracing::warn!(why, "removing old backups of spaces failed");
        }
    }
}

async fn round(context: &Context, next_prune: &mut Instant) -> Result<(), Failure> {
    for space in catalogue::spaces(&context.replica) {
        apply(context, space).await?;
    }
    if *next_prune <= Instant::now() || context.backups.is_fragmented().await? {
        context.backups.prune().await?;
        *next_prune = Instant::now() + PRUNE_INTERVAL;
    }
    Ok(())
}

/// Marks and removes this server's snapshots of a space.
pub(super) async fn apply(context: &Context, space: Id<Space>) -> Result<(), Failure> {
    let (replica, locked) = (&context.replica, record::lock(context, space).await?);
    if !Place::all_in(&locked.record().snapshots).contains(&Place::Store) {
        return Ok(());
    }
    let Verdict { marked, due, .. } =
        Retention::read(replica, space).judge(context.me, locked.record(), Place::Store, false);
    locked.write(Event::judged(marked)).await?;
    let mut removed = BTreeSet::new();
    for snapshot in &due {
        if let Err(error) = context.backups.forget(snapshot).await {
            tracing::warn!(%space, %error, "removing an old backup failed");
            break;
        }
        removed.insert(snapshot.clone());
    }
    record::write(context, space, Event::Expired { due, removed }).await
}
