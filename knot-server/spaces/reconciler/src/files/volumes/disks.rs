//! The only writer of this server's [`DiskRecord`]s. With them, each volume that it creates has a record at all times.

use futures_util::future::try_join_all;
use knot_core::{
    id::Id,
    model::{Space, Volume},
    replica::EditError,
};
use knot_engine::{Driver, VolumeError, VolumeSpec};
use knot_facts::volumes::engine_id;
use knot_records::{DiskRecord, VolumeStatus};
use uuid::Uuid;

use super::{change, fail};
use crate::context::Context;

pub(super) fn read(context: &Context, engine: Uuid) -> Option<DiskRecord> {
    context.replica.record(DiskRecord::subject(engine), context.me)
}

/// Records volumes of a space that may be new. Call it before anything can create them.
pub(crate) async fn note_creation(
    context: &Context,
    space: Id<Space>,
    volumes: &[VolumeSpec],
) -> Result<(), EditError> {
    let mut writes = Vec::new();
    for VolumeSpec { id, name, .. } in volumes {
        if read(context, *id).is_none_or(|known| known.is_removed) {
            let record = DiskRecord { space, name: name.clone(), is_removed: false };
            writes.push(write(context, *id, record));
        }
    }
    try_join_all(writes).await.map(drop)
}

async fn write(context: &Context, engine: Uuid, record: DiskRecord) -> Result<(), EditError> {
    if read(context, engine).as_ref() == Some(&record) {
        return Ok(());
    }
    context.replica.publish_record(DiskRecord::subject(engine), &record).await
}

/// Removes an id from the engine, and from this server's record of its `volume`. Returns whether that has worked. If it
/// has not, the record gets the cause.
pub(crate) async fn remove(
    context: &Context,
    driver: &dyn Driver,
    volume: Option<Id<Volume>>,
    engine: Uuid,
) -> Result<bool, EditError> {
    let Err(error) = driver.remove_volume(engine).await else {
        tracing::info!(%engine, ?volume, "volume removed");
        write(context, engine, DiskRecord { is_removed: true, ..DiskRecord::default() }).await?;
        if let Some(volume) = volume {
            change(context, volume, |status| forget(status, &engine.to_string())).await?;
        }
        return Ok(true);
    };
    let is_dropped = |id: Id<Volume>| context.replica.get(id).is_some_and(|one| one.dropped);
    match volume {
        // No engine takes a mount from a running container, so the files wait for its end. Emptying them before that
        // could hit a volume that a start has just declared again.
        Some(id) if matches!(error, VolumeError::InUse { .. }) && is_dropped(id) => {
            let cause = "it will be deleted when its space stops";
            change(context, id, |status| status.cause = Some(cause.to_owned())).await?;
        }
        Some(id) => fail(context, id, &error).await?,
        None => tracing::warn!(%engine, %error, "removing an unused volume failed"),
    }
    Ok(false)
}

fn forget(status: &mut VolumeStatus, name: &str) {
    if status.engine_id.take_if(|current| *current == name).is_some() {
        status.lost = false;
    }
    status.archived.remove(name);
    status.pruned.remove(name);
    status.cause = None;
}

/// Returns whether an id on an engine has the files of a volume that is not deleted.
pub(super) fn is_used(context: &Context, engine: Uuid) -> bool {
    let replica = &context.replica;
    replica.list::<Volume>().iter().any(|volume| {
        let space = replica.get(volume.space).or_else(|| replica.deleted(volume.space));
        engine_id(volume.id(), volume, space.as_deref()) == engine
            && !(volume.dropped && volume.discard.contains(&engine.to_string()))
    })
}
