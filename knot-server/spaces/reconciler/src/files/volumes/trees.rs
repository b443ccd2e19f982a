//! The volumes that hold the trees of a space: their specifications, documents and records.

use std::collections::BTreeSet;

use knot_backups::volumes::catalogue;
use knot_core::{
    id::{Author, Id},
    model::{Placement, Reattach, Source, Space, SystemVolume, Template, Tree, Volume},
    replica::{Doc, EditError, Replica},
};
use knot_engine::VolumeSpec;
use knot_facts::guests::hides_old_files;
use knot_records::VolumeStatus;
use uuid::Uuid;

use super::{change, record_volume, spec};
use crate::context::Context;

/// Returns the specification of a tree's volume, with this id on the engine.
pub(crate) fn spec_of(
    context: &Context,
    space: Id<Space>,
    template: &Template,
    tree: &Tree,
    id: Uuid,
) -> VolumeSpec {
    match (tree, context.replica.get(tree.volume(space))) {
        (Tree::Volume(name), known) => VolumeSpec {
            id,
            name: name.clone(),
            size: known
                .and_then(|volume| volume.size)
                .or_else(|| template.volume_sizes.get(name).copied()),
            kind: template.volume_kinds.get(name).cloned(),
            has_files: false,
        },
        (_, Some(volume)) => spec(&volume, id),
        (_, None) => VolumeSpec { id, name: tree.to_string(), ..VolumeSpec::default() },
    }
}

/// Returns the specification of the new volume that a tree gets under a placement.
pub(crate) fn incoming(
    context: &Context,
    space: Id<Space>,
    template: &Template,
    tree: &Tree,
    placement: Placement,
) -> VolumeSpec {
    spec_of(context, space, template, tree, Volume::engine_id_of(tree.volume(space), placement))
}

/// Records that this server has a volume that a template declares, and creates its document.
pub(crate) async fn declare(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
    spec: &VolumeSpec,
) -> Result<(), EditError> {
    declare_as(context, space, template, spec, false).await
}

/// Like [`declare`], for a volume that a move, a copy or a restore has filled. Only a restore makes an unused one count
/// as used, because the configuration in the backup may need it. An undelete leaves it as it was, and so in its set.
pub(crate) async fn declare_filled(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
    spec: &VolumeSpec,
) -> Result<(), EditError> {
    if let Some(earlier) = dropped_before_undelete(&context.replica, space, &spec.name) {
        declare_as(context, space, template, spec, true).await?;
        let id = Volume::id_of(space.id(), &spec.name);
        let edit = context.replica.edit(id, Author::Server(context.me), move |edit| {
            edit.set_sparse(Volume::path, earlier.path.clone());
            edit.set_sparse(Volume::is_returning, earlier.is_returning);
            edit.set_sparse(Volume::exchanged, earlier.exchanged);
            edit.set_sparse(Volume::successor, earlier.successor.clone());
            edit.set_sparse(Volume::service, earlier.service.clone());
            edit.set_sparse(Volume::service_path, earlier.service_path.clone());
            Ok(())
        });
        return edit.await.map(drop);
    }
    let source = space.awaited_original().unwrap_or(space.id());
    let is_unused = space.fill.source == Source::Copy
        && space.files_from_copy().is_none()
        && SystemVolume::parse(&spec.name).is_none()
        && (!template.volumes.contains_key(&spec.name) || hides_old_files(space))
        && is_old(&context.replica, source, &Tree::Volume(spec.name.clone()));
    declare_as(context, space, template, spec, is_unused).await
}

/// Returns the earlier document of a dropped volume, if an undeleted space gets its first files from a backup of that time.
fn dropped_before_undelete(
    replica: &Replica,
    space: &Doc<Space>,
    name: &str,
) -> Option<Doc<Volume>> {
    let Source::Snapshot(reference) = &space.fill.source else { return None };
    let is_first = space.predecessor().is_some()
        && space.filled == Placement::default()
        && !space.given_volumes.contains(&Volume::id_of(space.id(), name));
    if !is_first || SystemVolume::parse(name).is_some() {
        return None;
    }
    let mut backups = catalogue::of_space(replica, space.id()).into_iter();
    let backup = backups.find(|one| one.reference == *reference && one.space != space.id())?;
    let id = Volume::id_of(backup.space, name);
    let earlier = replica.get(id).or_else(|| replica.deleted(id))?;
    // Such a volume had no files, so those of the backup are from the time of its use.
    let was_emptied = earlier.exchanged && earlier.successor.is_empty();
    (earlier.dropped && !was_emptied).then_some(earlier)
}

async fn declare_as(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
    spec: &VolumeSpec,
    is_unused: bool,
) -> Result<(), EditError> {
    let (name, owner, space, me) = (spec.name.clone(), space.owner(), space.id(), context.me);
    let (id, platform, size) = (Volume::id_of(space, &name), template.platform.clone(), spec.size);
    // The template decides this for a new volume only. Later, it is up to the user.
    let keep = context.replica.get(id).is_none() && template.volume_keeps.contains(&name);
    let (engine, is_declared) = (spec.id.to_string(), template.volumes.contains_key(&name));
    let put = context.replica.put(id, Author::Server(me), move |edit| {
        edit.set(Volume::name, name);
        edit.set(Volume::space, space);
        edit.set(Volume::owner, owner);
        edit.set(Volume::platform, platform);
        edit.set(Volume::server, Id::from_uuid(me.0));
        if edit.size != size {
            edit.set(Volume::size, size);
        }
        // A dropped volume that its owner has attached again stays so through moves and restores.
        if is_unused {
            edit.set(Volume::dropped, true);
        } else if edit.dropped && (is_declared || edit.path.is_empty()) {
            edit.set(Volume::dropped, false);
            edit.set_sparse(Volume::path, String::new());
        }
        if edit.exchanged && is_declared {
            edit.set(Volume::exchanged, false);
        }
        if edit.discard.contains(&engine) {
            edit.remove(Volume::discard, &engine);
        }
        if keep {
            edit.set(Volume::keep, true);
        }
        Ok(())
    });
    put.await?;
    record_volume(context, id, spec).await
}

/// Drops a declared volume, and has it removed from the engine.
pub(crate) async fn discard_declared(
    context: &Context,
    id: Id<Volume>,
    engine: Uuid,
) -> Result<(), EditError> {
    let edit = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Volume::dropped, true);
        edit.insert(Volume::discard, &engine.to_string());
        Ok(())
    });
    edit.await.map(drop)
}

/// Excludes a declared volume from backups and moves.
pub(crate) async fn mark_as_cache(
    context: &Context,
    space: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let edit =
        context.replica.edit(Volume::id_of(space, name), Author::Server(context.me), |edit| {
            if !edit.cache {
                edit.set(Volume::cache, true);
            }
            Ok(())
        });
    edit.await.map(drop)
}

/// Records the mount point of a declared volume that the space's image has asked for.
pub(crate) async fn note_image_path(
    context: &Context,
    space: Id<Space>,
    name: &str,
    path: String,
) -> Result<(), EditError> {
    let edit =
        context.replica.edit(Volume::id_of(space, name), Author::Server(context.me), |edit| {
            edit.set(Volume::image_path, path);
            Ok(())
        });
    edit.await.map(drop)
}

/// Records the service that a declared volume is for, and the mount point there.
pub(crate) async fn note_service(
    context: &Context,
    space: Id<Space>,
    name: &str,
    service: &str,
    path: &str,
) -> Result<(), EditError> {
    let id = Volume::id_of(space, name);
    if context.replica.get(id).is_none_or(|one| one.service == service && one.service_path == path)
    {
        return Ok(());
    }
    let (service, path) = (service.to_owned(), path.to_owned());
    let edit = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Volume::service, service);
        edit.set(Volume::service_path, path);
        Ok(())
    });
    edit.await.map(drop)
}

/// Records the volume to suggest for the files of a dropped one.
pub(crate) async fn note_successor(
    context: &Context,
    id: Id<Volume>,
    name: &str,
) -> Result<(), EditError> {
    let name = name.to_owned();
    let edit = context.replica.edit(id, Author::Server(context.me), move |edit| {
        edit.set(Volume::successor, name);
        Ok(())
    });
    edit.await.map(drop)
}

/// Replaces a volume that a user has attached by its copy on this server.
pub(crate) async fn attach_copy(
    context: &Context,
    id: Id<Volume>,
    copy: &VolumeSpec,
) -> Result<(), EditError> {
    let (me, engine) = (context.me, copy.id);
    let edit = context.replica.edit(id, Author::Server(me), move |edit| {
        edit.set(Volume::server, Id::from_uuid(me.0));
        edit.set(Volume::engine, Some(engine));
        Ok(())
    });
    edit.await?;
    record_volume(context, id, copy).await
}

/// Puts a volume with restored files in the place of one that has disappeared.
pub(crate) async fn replace(
    context: &Context,
    space: &Space,
    id: Id<Volume>,
    restored: &VolumeSpec,
) -> Result<(), EditError> {
    let (me, engine, volumes_reset_at) = (context.me, restored.id, space.volumes_reset_at);
    let edit = context.replica.edit(id, Author::Server(me), move |edit| {
        edit.set(Volume::server, Id::from_uuid(me.0));
        match edit.is_declared(id) {
            true => edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at })),
            false => edit.set(Volume::engine, Some(engine)),
        }
        Ok(())
    });
    let lost = super::status(context, id).engine_id;
    edit.await?;
    record_volume(context, id, restored).await?;
    change(context, id, |status| status.archived.retain(|name| Some(name) != lost.as_ref())).await
}

/// Removes all engine ids that are not `listed` from this server's record of a volume.
pub(crate) async fn forget(
    context: &Context,
    id: Id<Volume>,
    listed: &BTreeSet<String>,
) -> Result<(), EditError> {
    let keep_listed = |status: &mut VolumeStatus| {
        if status.engine_id.take_if(|name| !listed.contains(name)).is_some() {
            super::clear_status(status);
        }
        status.archived.retain(|name| listed.contains(name));
    };
    change(context, id, keep_listed).await
}

/// Returns whether a tree has previous changes, or is an unused volume.
pub(crate) fn is_old(replica: &Replica, space: Id<Space>, tree: &Tree) -> bool {
    let Tree::Volume(name) = tree else { return false };
    match SystemVolume::parse(name) {
        Some(system) => matches!(system, SystemVolume::Previous(..)),
        None => {
            replica.get(tree.volume(space)).is_some_and(|one| one.dropped && one.path.is_empty())
        }
    }
}

/// Returns whether the record of any server names this engine id, as current or as archived.
pub(crate) fn is_recorded(context: &Context, id: Id<Volume>, engine: Uuid) -> bool {
    let records = context.replica.all_records::<VolumeStatus>(id);
    let mut names = records.iter().flat_map(|(_, one)| one.engine_id.iter().chain(&one.archived));
    names.any(|name| *name == engine.to_string())
}
