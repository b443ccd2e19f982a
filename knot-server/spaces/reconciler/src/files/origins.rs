//! The only writer of this server's [`AsideRecord`]s. A disk gets its entry just before it is set aside, so that no crash
//! leaves it without an origin.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::{Id, ServerId},
    model::{Ownership, Placement, Source, Space, Tree},
    replica::{Doc, EditError},
};
use knot_engine::{Driver, HomeDirectory};
use knot_facts::{
    aside::{self, archives::Archives},
    backups::{due::last_use, inheritance::last_holding},
    failure::Failure,
    put_away::last_set,
};
use knot_records::{AsideReason, AsideRecord, AsideSet, SpaceStatus};
use uuid::Uuid;

use crate::{context::Context, record};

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
    // The first start finds the unused volumes among the files that a space has begun with. No guest has had those.
    let records = context.replica.all_records::<SpaceStatus>(space.id());
    let has_run = records.iter().any(|(_, status)| status.last_run().n > 0);
    let guests = match has_run {
        true => knot_facts::guests::entitled(&context.replica, space.id(), space),
        false => BTreeMap::new(),
    };
    let set = AsideSet {
        id: Uuid::new_v4().simple().to_string(),
        reason,
        owner: Some(space.owner()),
        space: space.id(),
        guests,
        was_shared: has_run && knot_facts::guests::hides_old_files(space),
        time: Some(context.replica.now()),
        last_used: last_use(&record::read(context, space.id())),
        disks,
        ..AsideSet::default()
    };
    let _guard = context.volumes.lock().await;
    update(context, space.id(), |record| record.add(set)).await
}

/// Records that a volume gets the files of a backup. The guests of its set have had other files, so it gets a set without
/// guests.
pub(crate) async fn note_refill(
    context: &Context,
    space: Id<Space>,
    tree: &Tree,
) -> Result<(), EditError> {
    let former = last_set(&context.replica, space, tree);
    if !former.was_shared {
        return Ok(());
    }
    let set = AsideSet {
        id: Uuid::new_v4().simple().to_string(),
        guests: BTreeMap::new(),
        was_shared: false,
        last_used: last_use(&record::read(context, space)),
        disks: [tree.to_string()].into(),
        ..former
    };
    let _guard = context.volumes.lock().await;
    update(context, space, |record| record.add(set)).await
}

/// Records that an archive has the files which a space has last used here. The caller holds [`Context::volumes`].
pub(super) async fn note(context: &Context, space: Id<Space>, name: &str) -> Result<(), EditError> {
    let Some(set) = last_files(context, space, name, None) else { return Ok(()) };
    // Then the disk makes way for others, and can have its set already. Otherwise, that exchange has never happened.
    let is_exchanged = context.replica.get(space).is_some_and(|one| {
        one.placement.server == context.me && one.volumes_reset_at.term <= set.last_used.term
    });
    let add = |record: &mut AsideRecord| {
        if !is_exchanged || record.set_of(name).is_none() {
            record.add(set);
        }
    };
    update(context, space, add).await
}

/// Records that an archive has the last files of a deleted space, under the id that has used them. The caller holds
/// [`Context::volumes`].
pub(super) async fn note_left(
    context: &Context,
    deleted: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let Some((id, _)) = last_holding(&context.replica, deleted, context.me) else { return Ok(()) };
    let Some(set) = last_files(context, id, name, Some(AsideReason::Deleted)) else {
        return Ok(());
    };
    update(context, id, |record| record.add(set)).await
}

/// Returns the set for an archive with files that a space has last used here. Several tasks archive them one by one, so
/// the id follows from that use.
fn last_files(
    context: &Context,
    id: Id<Space>,
    name: &str,
    reason: Option<AsideReason>,
) -> Option<AsideSet> {
    let Context { replica, me, .. } = context;
    let space = replica.get(id).or_else(|| replica.deleted(id))?;
    // An undeleted space may have yet to inherit its files.
    let (_, status) = last_holding(replica, id, *me).unwrap_or_default();
    let last_used = last_use(&status);
    // This server may have missed a gift. So only a run with these files tells whose they are.
    let basis = status.basis.as_ref().filter(|_| status.generation == last_used);
    let ownership = basis.and_then(|basis| basis.ownership.parse::<Ownership>().ok());
    let first = Some(space.ownership).filter(|one| one.term <= 1);
    let reason = reason.unwrap_or_else(|| why_archived(&space, *me, last_used.term));
    // A term has only one set of last files, but each of its generations can replace volumes.
    let event = match reason {
        AsideReason::Replaced => last_used.to_string(),
        _ => last_used.term.to_string(),
    };
    Some(AsideSet {
        id: aside::id_from(&format!("{id} {me} {event}")),
        reason,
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

/// Returns this server's archives of a space, which may be deleted.
pub(crate) fn archives(context: &Context, space: Id<Space>) -> Vec<Archives> {
    let Context { replica, me, .. } = context;
    let space = replica.get(space).or_else(|| replica.deleted(space));
    let all = space.map(|space| aside::archives::all(replica, &space)).unwrap_or_default();
    all.into_iter().filter(|one| one.server == *me).collect()
}

/// Changes the state of the backups of [these archives](archives). `change` gets the origin of each set. The first
/// change records the set of an earlier release. The caller holds [`Context::volumes`].
pub(crate) async fn change_sets(
    context: &Context,
    space: Id<Space>,
    change: impl Fn(Id<Space>, &mut AsideSet),
) -> Result<(), EditError> {
    for Archives { origin, set: before, .. } in archives(context, space) {
        let mut set = before.clone();
        change(origin, &mut set);
        if set == before {
            continue;
        }
        let store = |record: &mut AsideRecord| {
            if let Some(known) = record.sets.iter_mut().find(|one| one.id == set.id) {
                (known.saved, known.saving) = (set.saved.clone(), set.saving.clone());
            }
            record.add(set);
        };
        update(context, origin, store).await?;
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
    let id = space.uuid();
    let (before, usual) = (driver.homes(id).await?, HomeDirectory::archive_name(id, term));
    let is_taken = before.contains(&HomeDirectory::Archived(usual.clone()));
    if before.contains(&HomeDirectory::Current(id)) && !is_taken {
        note_new_home(context, space, &usual).await?;
    }
    driver.archive(id, term).await?;
    for home in driver.homes(id).await? {
        let HomeDirectory::Archived(name) = &home else { continue };
        // The driver adds a number to a name that is taken.
        let is_numbered = is_taken && !before.contains(&home);
        if is_numbered {
            note_new_home(context, space, name).await?;
        }
        if is_numbered || *name == usual {
            note_home(context, space, name).await?;
        }
    }
    Ok(())
}

async fn note_new_home(context: &Context, space: Id<Space>, name: &str) -> Result<(), EditError> {
    // An operator may have deleted an earlier one with this name.
    forget_home(context, space, name).await?;
    let _guard = context.volumes.lock().await;
    note(context, space, name).await
}
