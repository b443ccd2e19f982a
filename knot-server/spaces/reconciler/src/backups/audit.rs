//! Compares this server's records with what its keepers and the store really have, by listings of each repository.
//!
//! So the home notices a lost backup when it reconnects to the keeper, when a reader reports it, or within five minutes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_backups::{
    keepers::{self, Mode, keeper_of},
    volumes::{Stock, catalogue, retention::is_awaited},
};
use knot_core::{
    id::{Id, ServerId},
    model::{SnapshotRef, Space},
};
use knot_facts::{backups::members::document, failure::Failure};
use knot_records::SpaceBackups;
use tokio::time::Instant;

use super::{
    pruning::Garbage,
    record::{self, Event},
};
use crate::context::Context;

/// How long a snapshot stays that no record names. A crash or a keeper's old disk leaves such strays, but each new
/// snapshot is one for a moment too.
const KEEP_STRAYS: Duration = Duration::from_secs(60 * 60);

/// The spaces of recorded snapshots, by the ids of the snapshots.
type Recorded = BTreeMap<String, Id<Space>>;

/// The memory of earlier audits.
#[derive(Default)]
pub(super) struct Audit {
    /// When each stray was first seen.
    strays: BTreeMap<SnapshotRef, Instant>,
    /// The keepers that were listed since the server's start.
    seen: BTreeSet<ServerId>,
}

impl Audit {
    /// Removes lost snapshots from the records, so that their files are copied again. If `is_thorough`, it
    /// also looks for lost data, and asks the servers that should have nothing. Keepers that do not answer are added to `failed`.
    pub(super) async fn run(
        &mut self,
        context: &Context,
        is_thorough: bool,
        garbage: &Garbage,
        failed: &mut BTreeSet<ServerId>,
    ) -> Result<(), Failure> {
        // Before the listings, or a snapshot that is written in between would count as lost.
        let (mut repositories, are_all_readable) = recorded(context);
        for keeper in context.net.links().linked().into_iter().filter(|_| is_thorough) {
            for name in context.backups.names_at(keeper) {
                repositories.entry((keeper, name)).or_default();
            }
        }
        for ((keeper, repository), recorded) in repositories {
            let stock = list(context, keeper, (&repository, &recorded), is_thorough, failed).await;
            let Some(Stock { present: listed, damaged }) = stock else { continue };
            mark(context, &repository, &recorded, |id| damaged.contains(id)).await?;
            let address =
                |id: &String| SnapshotRef { repository: repository.clone(), id: id.clone() };
            let mut lost = BTreeMap::<Id<Space>, BTreeSet<SnapshotRef>>::new();
            for (id, space) in recorded.iter().filter(|(id, _)| !listed.contains(*id)) {
                lost.entry(*space).or_default().insert(address(id));
            }
            // An earlier run of the server may have ended during a backup, or before its pruning.
            if self.seen.insert(keeper) || !lost.is_empty() {
                garbage.add(keeper, false);
            }
            for (space, lost) in lost {
                tracing::warn!(%space, %keeper, copies = lost.len(), "a keeper has lost copies");
                record::write(context, space, Event::Lost(lost)).await?;
            }
            let unnamed =
                listed.iter().filter(|id| are_all_readable && !recorded.contains_key(*id));
            let strays = unnamed.map(address).collect();
            for stray in self.expired(&repository, strays, Instant::now()) {
                if is_awaited(&context.replica, &stray) {
                    continue;
                }
                if context.backups.forget(&stray).await.is_err() {
                    failed.insert(keeper);
                    break;
                }
                garbage.add(keeper, false);
            }
        }
        Ok(())
    }

    /// Notes the strays of a repository, and returns those whose time is over.
    fn expired(
        &mut self,
        repository: &str,
        mut strays: BTreeSet<SnapshotRef>,
        now: Instant,
    ) -> BTreeSet<SnapshotRef> {
        self.strays.retain(|one, _| one.repository != repository || strays.contains(one));
        strays.retain(|one| *self.strays.entry(one.clone()).or_insert(now) + KEEP_STRAYS <= now);
        strays
    }
}

/// Marks the snapshots that the store has lost. They stay in the records, because the store may only be unmounted.
pub(super) async fn store(context: &Context, is_thorough: bool) -> Result<(), Failure> {
    if keepers::mode(&context.replica) != Mode::Store {
        return Ok(());
    }
    let (mut repositories, mut intact) = (BTreeMap::<String, Recorded>::new(), BTreeSet::new());
    for space in catalogue::spaces(&context.replica) {
        let all = record::read(context, space).snapshots.into_iter();
        for one in all.filter(|one| keeper_of(&one.reference).is_none()) {
            let SnapshotRef { repository, id } = one.reference;
            intact.extend((!one.damaged).then(|| id.clone()));
            repositories.entry(repository).or_default().insert(id, space);
        }
    }
    let mut result = Ok(());
    for (repository, recorded) in repositories {
        let expected = recorded.keys().filter(|id| intact.contains(*id));
        match take_stock(context, &repository, Vec::from_iter(expected), is_thorough).await {
            Ok(Stock { present, damaged }) => {
                let is_damaged = |id: &String| damaged.contains(id) || !present.contains(id);
                mark(context, &repository, &recorded, is_damaged).await?;
            }
            Err(error) => result = Err(error.into()),
        }
    }
    result
}

/// Lists a repository. If an `expected` snapshot is gone, data may be too, and the next backup must not rely on that.
async fn take_stock(
    context: &Context,
    repository: &str,
    expected: Vec<&String>,
    is_thorough: bool,
) -> Result<Stock, keepers::Error> {
    let stock = context.backups.audit(repository, is_thorough).await?;
    match is_thorough || expected.into_iter().all(|id| stock.present.contains(id)) {
        true => Ok(stock),
        false => context.backups.audit(repository, true).await,
    }
}

/// Records which of the snapshots in a repository are damaged. If one is the newest, its files are copied again.
async fn mark(
    context: &Context,
    repository: &str,
    recorded: &Recorded,
    is_damaged: impl Fn(&String) -> bool,
) -> Result<(), Failure> {
    for space in BTreeSet::from_iter(recorded.values().copied()) {
        let (mut damaged, mut healed) = (BTreeSet::new(), BTreeSet::new());
        for one in record::read(context, space).snapshots {
            let SnapshotRef { repository: own, id } = &one.reference;
            if own == repository && recorded.contains_key(id) && one.damaged != is_damaged(id) {
                let changed = if one.damaged { &mut healed } else { &mut damaged };
                changed.insert(one.reference);
            }
        }
        if !damaged.is_empty() {
            tracing::warn!(%space, repository, backups = damaged.len(), "backups are damaged");
            record::write(context, space, Event::Damaged(damaged)).await?;
        }
        if !healed.is_empty() {
            record::write(context, space, Event::Healed(healed)).await?;
        }
    }
    Ok(())
}

/// Returns this server's snapshots by keeper and repository, and whether it could read all its records.
fn recorded(context: &Context) -> (BTreeMap<(ServerId, String), Recorded>, bool) {
    let (mut repositories, mut are_all_readable) = (BTreeMap::<_, Recorded>::new(), true);
    for space in catalogue::spaces(&context.replica) {
        let subject = SpaceBackups::subject(space);
        let record = context.replica.try_record::<SpaceBackups>(subject, context.me);
        are_all_readable &= record.is_ok();
        for snapshot in record.ok().flatten().unwrap_or_default().snapshots {
            if let Some(keeper) = keeper_of(&snapshot.reference) {
                let SnapshotRef { repository, id } = snapshot.reference;
                repositories.entry((keeper, repository)).or_default().insert(id, space);
            }
        }
    }
    (repositories, are_all_readable)
}

/// Returns the ids of the snapshots in a repository; `None` if they are unknown.
async fn list(
    context: &Context,
    keeper: ServerId,
    (repository, recorded): (&str, &Recorded),
    is_thorough: bool,
    failed: &mut BTreeSet<ServerId>,
) -> Option<Stock> {
    if context.replica.tombstone(document(keeper)).is_some() {
        return Some(Stock::default());
    }
    if failed.contains(&keeper) {
        return None;
    }
    let listed = take_stock(context, repository, recorded.keys().collect(), is_thorough).await;
    if let Err(error) = &listed {
        tracing::debug!(%keeper, %error, "listing the copies on a keeper failed");
        failed.insert(keeper);
    }
    listed.ok()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::backups::samples::{A, on};

    #[test]
    fn a_stray_goes_only_if_no_audit_within_an_hour_found_its_record() {
        let (mut audit, now) = (Audit::default(), Instant::now());
        let [a, b] = [1, 2].map(|n| on(A, n).reference);
        let (both, first) = (BTreeSet::from([a.clone(), b]), BTreeSet::from([a.clone()]));
        assert!(audit.expired(&a.repository, both.clone(), now).is_empty());
        assert!(audit.expired(&a.repository, first.clone(), now).is_empty());
        assert_eq!(audit.expired(&a.repository, both, now + KEEP_STRAYS), first);
    }
}
