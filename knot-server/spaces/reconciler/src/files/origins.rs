//! The only writer of this server's [`AsideRecord`]s. A disk gets its entry just before it is set aside, so that no crash
//! leaves it without an origin. A home directory gets it just afterwards, because the driver chooses its name.

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Id, ServerId},
    model::{Ownership, Placement, SnapshotRef, Source, Space},
    replica::{Doc, EditError},
};
use knot_engine::{Driver, HomeDirectory};
use knot_facts::{
    aside,
    backups::{due::last_use, inheritance::last_holding},
    failure::Failure,
};
use knot_records::{AsideReason, AsideRecord, AsideSet};
use uuid::Uuid;

use crate::{context::Context, record};

/// Maximum number of terms in a record. Only those of the last archives are ever looked up.
const MAX_TERMS: usize = 256;
/// Maximum number of sets in a record. The disks of further ones are listed without their origin.
const MAX_SETS: usize = 256;

pub(crate) fn read(context: &Context, space: Id<Space>) -> AsideRecord {
    context.replica.record(AsideRecord::subject(space), context.me).unwrap_or_default()
}

/// Changes the record of a space. The caller holds [`Context::volumes`].
async fn update(
    context: &Context,
    space: Id<Space>,
    change: impl FnOnce(&mut AsideRecord),
) -> Result<(), EditError> {
    let (replica, before) = (&context.replica, read(context, space));
    let mut now = before.clone();
    change(&mut now);
    if now == before {
        return Ok(());
    }
    now.terms.drain(..now.terms.len().saturating_sub(MAX_TERMS));
    if now.sets.len() > MAX_SETS {
        let listed = replica.get(space).map(|doc| aside::of(replica, &doc)).unwrap_or_default();
        let is_gone = |set: &AsideSet| listed.iter().all(|one| one.set.id != set.id);
        let oldest = now.sets.iter().take(MAX_SETS).position(is_gone);
        now.sets.remove(oldest.unwrap_or_default());
    }
    replica.publish_record(AsideRecord::subject(space), &now).await
}

/// Records that the home sets these current disks of a space aside together.
pub(super) async fn note_set(
    context: &Context,
    space: &Doc<Space>,
    reason: AsideReason,
    disks: BTreeSet<String>,
) -> Result<(), EditError> {
    if disks.is_empty() {
        return Ok(());
    }
    let set = AsideSet {
        id: Uuid::new_v4().simple().to_string(),
        reason,
        owner: Some(space.owner()),
        space: space.id(),
        guests: knot_facts::guests::entitled(&context.replica, space.id(), space),
        was_shared: knot_facts::guests::hides_old_files(space),
        time: Some(context.replica.now()),
        last_used: last_use(&record::read(context, space.id())),
        disks,
        saved: None,
    };
    let _guard = context.volumes.lock().await;
    update(context, space.id(), |record| record.add(set)).await
}

/// Records that an archive has the files which a space has last used here. The caller holds [`Context::volumes`].
pub(super) async fn note(context: &Context, space: Id<Space>, name: &str) -> Result<(), EditError> {
    let term = last_use(&record::read(context, space)).term;
    let set = last_files(context, space, name, None);
    let add = |record: &mut AsideRecord| {
        add_term(record, name, term);
        if let Some(set) = set
            && record.set_of(name).is_none()
        {
            record.add(set);
        }
    };
    update(context, space, add).await
}

/// Records the term of an archive that an undeleted space inherits. The caller holds [`Context::volumes`].
pub(super) async fn note_term(
    context: &Context,
    space: Id<Space>,
    name: &str,
    term: u64,
) -> Result<(), EditError> {
    update(context, space, |record| add_term(record, name, term)).await
}

/// The term is 0 while an undeleted space has yet to inherit it.
fn add_term(record: &mut AsideRecord, name: &str, term: u64) {
    if term > 0 {
        record.terms.retain(|(other, _)| other != name);
        record.terms.push((name.to_owned(), term));
    }
}

/// Records that an archive has the last files of a deleted space, under the id that has used them. The caller holds
/// [`Context::volumes`].
pub(super) async fn note_left(
    context: &Context,
    deleted: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let Some((id, _)) = last_holding(&context.replica, deleted, context.me) else { return Ok(()) };
    let set = last_files(context, id, name, Some(AsideReason::Deleted));
    let add = |record: &mut AsideRecord| {
        if record.left.insert(name.to_owned())
            && let Some(set) = set
        {
            record.add(set);
        }
    };
    update(context, id, add).await
}

/// Returns the set for an archive with files that a space has last used here. Several tasks archive them one by one, so
/// the id follows from that use and from the volumes that have replaced them.
fn last_files(
    context: &Context,
    id: Id<Space>,
    name: &str,
    reason: Option<AsideReason>,
) -> Option<AsideSet> {
    let Context { replica, me, .. } = context;
    let space = replica.get(id).or_else(|| replica.deleted(id))?;
    let status = record::read(context, id);
    let last_used = last_use(&status);
    // This server may have missed a gift. So only a run with these files tells whose they are.
    let basis = status.basis.as_ref().filter(|_| status.generation == last_used);
    let ownership = basis.and_then(|basis| basis.ownership.parse::<Ownership>().ok());
    let first = Some(space.ownership).filter(|one| one.term <= 1);
    Some(AsideSet {
        id: aside::id_from(&format!("{id} {me} {last_used} {}", space.volumes_reset_at)),
        reason: reason.unwrap_or_else(|| why_archived(&space, *me, last_used.term)),
        owner: ownership.or(first).map(|one| one.user),
        time: Some(replica.now()),
        last_used,
        space: id,
        disks: [name.to_owned()].into(),
        ..AsideSet::default()
    })
}

/// Returns why a space no longer uses the files that it had on a server in a term.
fn why_archived(space: &Space, server: ServerId, term: u64) -> AsideReason {
    let (is_home, is_reset) =
        (space.placement.server == server, space.volumes_reset_at.term > term);
    let is_copy = space.other_copies().any(|(on, _)| on == server);
    if is_copy && (!is_reset || space.files_from_copy().is_some()) {
        AsideReason::CreatedTwice
    } else if space.recovery_after(Placement { term, server }).is_some() {
        AsideReason::Recovered
    } else if is_home && !is_reset {
        AsideReason::Replaced
    } else if is_home && matches!(space.fill.source, Source::Snapshot(_)) {
        AsideReason::Restored
    } else {
        AsideReason::Moved
    }
}

/// Records that a volume is in use. The caller holds [`Context::volumes`].
pub(super) async fn note_use(
    context: &Context,
    space: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    update(context, space, |record| record.forget(name)).await
}

/// Records the backup that has these archives, if they are all of one set.
pub(crate) async fn note_backup(
    context: &Context,
    space: Id<Space>,
    names: &[String],
    backup: &SnapshotRef,
) -> Result<(), EditError> {
    let _guard = context.volumes.lock().await;
    for id in Vec::from_iter(lineage::ids(&context.replica, space)) {
        let link = |record: &mut AsideRecord| {
            for set in &mut record.sets {
                if !names.is_empty() && names.iter().all(|name| set.disks.contains(name)) {
                    set.saved = Some(backup.clone());
                }
            }
        };
        update(context, id, link).await?;
    }
    Ok(())
}

/// Records that an archived home directory exists, under the id in its name.
pub(super) async fn note_home(
    context: &Context,
    space: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let _guard = context.volumes.lock().await;
    let add = |record: &mut AsideRecord| {
        record.homes.insert(name.to_owned());
    };
    update(context, space, add).await
}

/// Records that an archived home directory is gone. A later one can get its name.
pub(super) async fn forget_home(
    context: &Context,
    space: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let _guard = context.volumes.lock().await;
    let forget = |record: &mut AsideRecord| {
        record.homes.remove(name);
        record.forget(name);
    };
    update(context, space, forget).await
}

/// Archives the home directory of a space, if it has one.
pub(crate) async fn archive_home(
    context: &Context,
    space: Id<Space>,
    driver: &dyn Driver,
    term: u64,
) -> Result<(), Failure> {
    let before = driver.homes(space.uuid()).await?;
    driver.archive(space.uuid(), term).await?;
    for home in driver.homes(space.uuid()).await?.iter().filter(|home| !before.contains(home)) {
        if let HomeDirectory::Archived(name) = home {
            // An operator may have deleted an earlier one with this name.
            forget_home(context, space, name).await?;
            let guard = context.volumes.lock().await;
            note(context, space, name).await?;
            drop(guard);
            note_home(context, space, name).await?;
        }
    }
    Ok(())
}
