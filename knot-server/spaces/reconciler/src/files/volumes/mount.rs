//! The one way in which a start gets its volumes. It never replaces one that has existed by an empty one,
//! unless users have asked for that.

use knot_core::{
    id::{Author, ServerId},
    model::{Space, SystemVolume, Template, Tree, Volume},
    replica::{Doc, EditError},
};
use knot_engine::{Driver, InstanceSpec, Mount, VolumeSpec};
use knot_facts::{
    failure::{Failure, StartFailure},
    indexes::volumes_of,
    servers::share_engine,
    volumes::engine_id,
};
use knot_records::{AsideReason, SpaceStatus};

use super::{
    disks,
    missing::{self, Missing},
    record_volume, returning, spec,
    trees::{declare, spec_of},
};
use crate::{context::Context, files::origins};

/// Adds to `spec` the volumes of a space that starts here, and creates those that have never existed. They
/// are declared by the template, or attached by users.
pub(crate) async fn mount(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
    driver: &dyn Driver,
    spec: &mut InstanceSpec,
) -> Result<(), StartFailure> {
    returning::admit(context, space, template).await?;
    for (name, path) in &template.volumes {
        let id = Volume::id_of(space.id(), name);
        let volume = context.replica.get(id).as_deref().cloned().unwrap_or_default();
        let engine = volume.engine_id_since(id, space.volumes_reset_at);
        let volume = spec_of(context, space.id(), template, &Tree::Volume(name.clone()), engine);
        spec.mounts.push(Mount { volume, path: path.clone() });
    }
    let mut others = volumes_of(&context.replica, space.id());
    let is_back = |one: &Volume| one.dropped && template.volumes.contains_key(&one.name);
    others.retain(|volume| volume.is_attached(volume.id()) && !is_back(volume));
    for volume in &others {
        let (path, volume) = (volume.path.clone(), attached(context, space, volume, template)?);
        spec.mounts.push(Mount { volume, path });
    }
    let record: SpaceStatus = context.replica.record(space.id(), context.me).unwrap_or_default();
    if record.files.empty_for != Some(record.generation) {
        // A prune may come at any time until the container exists.
        for volume in volumes_of(&context.replica, space.id()) {
            let id = engine_id(volume.id(), &volume, Some(space));
            for mount in spec.mounts.iter_mut().filter(|mount| mount.volume.id == id) {
                mount.volume.has_files = missing::has_existed(context, space, &volume);
            }
        }
        let is_needed = |one: &Missing| {
            one.id.is_none_or(|id| spec.mounts.iter().any(|mount| mount.volume.id == id))
        };
        let missing = missing::find(context, space, driver).await?;
        missing.iter().find(|one| is_needed(one)).map_or(Ok(()), |one| Err(one.refusal(space)))?;
    }
    let declared = spec.mounts.iter().take(template.volumes.len());
    let declared = Vec::from_iter(declared.map(|mount| mount.volume.clone()));
    disks::note_creation(context, space.id(), &declared).await?;
    driver.provide_volumes(spec).await?;
    for volume in &declared {
        declare(context, space, template, volume).await?;
    }
    for (mount, volume) in spec.mounts.iter().skip(declared.len()).zip(&others) {
        record_volume(context, volume.id(), &mount.volume).await?;
    }
    Ok(())
}

/// Returns the specification of a volume that a user has attached. Fails if the volume is on
/// another server or platform.
fn attached(
    context: &Context,
    space: &Space,
    volume: &Doc<Volume>,
    template: &Template,
) -> Result<VolumeSpec, Failure> {
    let name = &volume.name;
    let server = ServerId(volume.server.uuid());
    if server != context.me && !share_engine(&context.replica, &volume.platform, server, context.me)
    {
        let server = context.replica.get(volume.server);
        let server = server.map_or_else(|| volume.server.to_string(), |server| server.name.clone());
        return Err(Failure(format!(
            "the attached volume {name} is on server {server}: detach it, or move the space there"
        )));
    }
    if volume.platform != template.platform {
        return Err(Failure(format!(
            "the attached volume {name} is for platform {}, but the template uses {}: detach it",
            volume.platform, template.platform
        )));
    }
    Ok(spec(volume, engine_id(volume.id(), volume, Some(space))))
}

/// Marks the volumes that an earlier start has declared and this `template` does not. Returns those that have
/// files and no mount point, as they were before.
///
/// The files of such a volume stay on the engine and in backups, until its owner deletes it.
pub(crate) async fn mark_dropped(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
) -> Result<Vec<Doc<Volume>>, EditError> {
    let (mut all, mut hidden) = (volumes_of(&context.replica, space.id()), Vec::new());
    all.retain(|one| {
        one.is_declared(one.id())
            && SystemVolume::parse(&one.name).is_none()
            && !template.volumes.contains_key(&one.name)
    });
    // A restore declares the volumes with replaced files too. They stay in their sets.
    let new = all.iter().filter(|one| !one.dropped && !one.exchanged);
    let trees = new.map(|one| Tree::Volume(one.name.clone()).to_string()).collect();
    origins::note_set(context, space, AsideReason::Undeclared, trees).await?;
    for volume in all {
        let id = volume.id();
        if !volume.dropped {
            let edit = context.replica.edit(id, Author::Server(context.me), |edit| {
                edit.set(Volume::dropped, true);
                Ok(())
            });
            edit.await?;
        }
        if missing::has_files(context, space, &volume) && volume.path.is_empty() && !volume.cache {
            // The record may be that of a former home with the same engine.
            if volume.platform == template.platform {
                record_volume(context, id, &spec(&volume, engine_id(id, &volume, Some(space))))
                    .await?;
            }
            hidden.push(volume);
        }
    }
    Ok(hidden)
}
