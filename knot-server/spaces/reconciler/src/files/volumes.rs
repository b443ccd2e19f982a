//! Volumes on this server's engines. They are created for starting spaces and for users, archived
//! when a space continues elsewhere without them, and removed when they are no longer needed.
//!
//! The server whose engine holds a volume removes it: the last home of a deleted space, or the
//! server that a user chose. Archived volumes stay until a user discards them, or their document ends.
//! [`next`] decides on each of these removals.

mod archives;
pub(crate) mod aside;
mod deleted;
pub(crate) mod disks;
pub(crate) mod homes;
mod last_backup;
pub(crate) mod missing;
mod mount;
mod next;
mod retained;
mod returning;
mod sweep;
mod trees;
mod twins;
mod undeleted;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

pub(crate) use knot_core::agent::workspace::OTHER_VOLUMES;
use knot_core::with_causes;
use knot_core::{
    id::Id,
    model::{Space, Volume},
    replica::{Doc, EditError},
    schema::Entity as _,
};
use knot_engine::{FoundVolume, Platform, VolumeError, VolumeSpec};
use knot_facts::{indexes::volumes_of, volumes::engine_id};
use knot_records::VolumeStatus;
use uuid::Uuid;

use self::{last_backup::BackupCheck, undeleted::pass_to_undeleted};
pub(crate) use self::{
    mount::{mark_dropped, mount},
    retained::is_gone,
    returning::{admit_files, check_declared, check_guests},
    trees::{
        attach_copy, declare, declare_filled, discard_declared, forget, incoming, is_old,
        is_recorded, mark_as_cache, note_image_path, note_service, note_successor, replace,
        spec_of,
    },
    undeleted::pass_to,
};
use super::origins;
use crate::{
    context::Context,
    migrations::{self, archives::Custodian},
};

/// The mount point of the space's newest previous changes.
pub(crate) const PREVIOUS_PATH: &str = "/.previous";

/// How often to compare engines with documents, in addition to each change of a volume's document.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long to collect changes of volumes, so that they are handled together.
const DEBOUNCE: Duration = Duration::from_millis(200);

fn spec(volume: &Volume, id: Uuid) -> VolumeSpec {
    let kind = Some(volume.volume_kind.clone()).filter(|kind| !kind.is_empty());
    VolumeSpec { id, name: volume.name.clone(), size: volume.size, kind, has_files: false }
}

/// Records that a volume is on the engine. If it replaces another one, that one is recorded as
/// archived.
async fn record_volume(
    context: &Context,
    id: Id<Volume>,
    spec: &VolumeSpec,
) -> Result<(), EditError> {
    let (engine, size) = (spec.id.to_string(), spec.size);
    let there = move |status: &mut VolumeStatus| {
        let before = status.engine_id.replace(engine.clone());
        status.archived.extend(before.filter(|before| *before != engine));
        status.archived.remove(&engine);
        status.pruned.remove(&engine);
        status.size = status.size.or(size);
        status.cause = None;
        status.lost = false;
    };
    change(context, id, there).await
}

/// Archives the volumes that a space left on this server's engines before its last volume reset.
pub(crate) async fn archive(context: &Context, space: &Doc<Space>) -> Result<(), EditError> {
    for volume in volumes_of(&context.replica, space.id()) {
        if !volume.is_declared(volume.id()) {
            continue;
        }
        archive_unless(context, volume.id(), engine_id(volume.id(), &volume, Some(space))).await?;
    }
    Ok(())
}

/// Archives the volume on this server's engine, unless it has the `current` id there.
async fn archive_unless(context: &Context, id: Id<Volume>, current: Uuid) -> Result<(), EditError> {
    let archive_previous = |status: &mut VolumeStatus| {
        if let Some(before) = status.engine_id.take_if(|before| *before != current.to_string()) {
            tracing::info!(volume = %id, name = before, "volume archived");
            status.archived.insert(before);
        }
    };
    change(context, id, archive_previous).await
}

/// Creates, resizes and removes volumes as their documents say, until the server stops.
pub(crate) async fn reconcile(context: Arc<Context>, data: PathBuf) {
    let mut changes = context.replica.watch(&[Volume::KIND]);
    let mut custodian = Custodian::new(&data);
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = context.stop.cancelled() => return,
            _ = ticks.tick() => {}
            _ = changes.next() => {}
        }
        let refresh = async {
            tokio::time::sleep(DEBOUNCE).await;
            while changes.try_next().is_some() {}
            if !context.freshness.now().may_act() {
                return Ok(());
            }
            pass_to_undeleted(&context).await?;
            let volumes = EngineVolumes::refresh(&context).await;
            apply_documents(&context, &volumes).await?;
            let orphans = sweep::report_orphans(&context, &volumes);
            let check = &mut BackupCheck::default();
            deleted::remove_volumes(&context, check).await?;
            // While this server was down, a space may have been undeleted.
            if context.freshness.is_certain(&context.replica) {
                homes::review(&context, check).await?;
                deleted::clean_up_spaces(&context, check).await?;
                sweep::remove_due(&context, &mut custodian, &volumes, &orphans).await?;
            }
            let lost = missing::lost(&context);
            context.lost.send_if_modified(|known| std::mem::replace(known, lost) != *known);
            Ok::<_, EditError>(())
        };
        if let Some(Err(error)) = context.stop.run_until_cancelled(refresh).await {
            tracing::error!(%error, "recording changes to volumes failed");
        }
    }
}

/// The volumes on this server's engines.
struct EngineVolumes {
    /// The engine ids that this server's records named before the engines were queried.
    known: BTreeSet<String>,
    /// The volumes on each engine that can list them.
    listed: BTreeMap<Platform, BTreeMap<Uuid, FoundVolume>>,
}

impl EngineVolumes {
    async fn refresh(context: &Context) -> Self {
        let volumes = context.replica.list::<Volume>();
        let known = volumes.iter().filter_map(|volume| status(context, volume.id()).engine_id);
        let known = known.collect();
        let mut listed = BTreeMap::new();
        for (platform, driver) in context.engines.drivers() {
            match driver.list_volumes().await {
                Ok(Some(found)) => {
                    listed.insert(*platform, found.into_iter().map(|one| (one.id, one)).collect());
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%platform, %error, "listing volumes failed"),
            }
        }
        Self { known, listed }
    }

    /// Returns the platform whose engine lists a volume.
    fn find(&self, volume: Uuid) -> Option<Platform> {
        self.listed.iter().find(|(_, all)| all.contains_key(&volume)).map(|(on, _)| *on)
    }

    /// Returns whether an engine lists a volume, or `None` if the engine cannot list volumes.
    fn lists(&self, on: Platform, volume: Uuid) -> Option<bool> {
        Some(self.listed.get(&on)?.contains_key(&volume))
    }
}

/// Brings this server's volumes to the state that their documents describe.
async fn apply_documents(
    context: &Context,
    engine_volumes: &EngineVolumes,
) -> Result<(), EditError> {
    for volume in context.replica.list::<Volume>() {
        let id = volume.id();
        let Ok(platform) = volume.platform.parse::<Platform>() else { continue };
        let Some(driver) = context.engines.driver(platform) else { continue };
        let space =
            context.replica.get(volume.space).or_else(|| context.replica.deleted(volume.space));
        let spec = spec(&volume, engine_id(id, &volume, space.as_deref()));
        if !migrations::volumes::new_archives(context, id).is_empty() {
            // Each change converts the record.
            change(context, id, |_| ()).await?;
        }
        if volume.reattach.is_some() || !status(context, id).archived.is_empty() {
            aside::release(context, id).await?;
        }
        deleted::remove_discarded(context, id, &**driver, engine_volumes).await?;
        if !context.freshness.of(volume.space).may_act() {
            continue;
        }
        archives::compare(context, &volume, spec.id, platform, engine_volumes).await?;
        if volume.dropped && volume.discard.contains(&spec.id.to_string()) {
            continue;
        }
        if volume.server.uuid() != context.me.0 {
            if volume.is_declared(id) {
                twins::follow_home(context, &volume, spec.id).await?;
            } else {
                // The volume may have followed its space to another engine, as a copy.
                archive_unless(context, id, spec.id).await?;
            }
            continue;
        }
        let (known, engine) = (status(context, id), spec.id.to_string());
        let there = known.engine_id.as_ref() == Some(&engine);
        let listed = engine_volumes.lists(platform, spec.id);
        if there && listed == Some(false) && engine_volumes.known.contains(&engine) {
            missing::mark_lost(context, id, spec.id).await?;
        } else if !there && !volume.is_declared(id) {
            if driver.defers_volume(&spec) && listed != Some(true) {
                // The first start of its space creates the volume.
                continue;
            }
            match driver.ensure_volume(&spec).await {
                Ok(()) => record_volume(context, id, &spec).await?,
                Err(error) => fail(context, id, &error).await?,
            }
        } else if !there && known.archived.contains(&engine) {
            // The document leads to an archive again. The space uses that from its next start on.
            let seen = context.engines.instances_of(volume.space.uuid(), Some(platform));
            // A start may have exchanged the files since the documents were listed.
            let is_current =
                context.replica.get(id).is_some_and(|now| now.reattach == volume.reattach);
            if is_current && listed != Some(false) && seen.is_some_and(|seen| seen.is_empty()) {
                record_volume(context, id, &spec).await?;
            }
        } else if there && spec.size.is_some() && known.size != spec.size {
            let resized = driver.resize_volume(&spec).await;
            if let Err(error) = &resized {
                fail(context, id, error).await?;
            }
            let record_result = |status: &mut VolumeStatus| {
                status.lost = false;
                if resized.is_ok() {
                    status.size = spec.size;
                    status.cause = None;
                }
            };
            change(context, id, record_result).await?;
        } else if there && known.lost && listed != Some(false) {
            let mark_found = |status: &mut VolumeStatus| {
                status.cause = None;
                status.lost = false;
            };
            change(context, id, mark_found).await?;
        }
    }
    Ok(())
}

/// Returns all engine ids in a record.
fn names(status: VolumeStatus) -> impl Iterator<Item = Uuid> {
    let all = status.engine_id.into_iter().chain(status.archived).chain(status.pruned);
    all.filter_map(|name| name.parse().ok())
}

/// Returns this server's record of a volume.
pub(crate) fn status(context: &Context, id: Id<Volume>) -> VolumeStatus {
    context.replica.record(id, context.me).unwrap_or_default()
}

fn clear_status(status: &mut VolumeStatus) {
    status.engine_id = None;
    status.lost = false;
    status.cause = None;
}

async fn fail(context: &Context, id: Id<Volume>, error: &VolumeError) -> Result<(), EditError> {
    let why = with_causes(error);
    let record_cause = |status: &mut VolumeStatus| {
        if status.cause.as_ref() != Some(&why) {
            tracing::warn!(volume = %id, why, "operation on a volume failed");
        }
        status.cause = Some(why);
    };
    change(context, id, record_cause).await
}

/// Updates this server's record of a volume. Starts of spaces update it too, so this takes a lock.
async fn change(
    context: &Context,
    id: Id<Volume>,
    update: impl FnOnce(&mut VolumeStatus),
) -> Result<(), EditError> {
    // The lock is held until the write is committed, because only then can it be read back.
    let _guard = context.volumes.lock().await;
    let before = status(context, id);
    let mut now = before.clone();
    now.archived.extend(migrations::volumes::new_archives(context, id));
    update(&mut now);
    if now == before {
        return Ok(());
    }
    // First, so that no crash leaves an archive without its origin.
    if before.engine_id != now.engine_id
        && let Some(volume) = context.replica.get(id).filter(|one| !one.space.uuid().is_nil())
    {
        if let Some(name) = before.engine_id.filter(|name| now.archived.contains(name)) {
            origins::note(context, volume.space, &name).await?;
        }
        if let Some(name) = &now.engine_id {
            origins::note_use(context, volume.space, name).await?;
        }
    }
    context.replica.publish_record(id, &now).await
}
