//! The volumes of twins: the copies of a space that was created on both sides of a partition. Each has
//! its own on an engine, but both share one document.

use knot_core::{
    id::{Author, Id},
    model::{Space, Volume},
    replica::{Doc, EditError},
};
use uuid::Uuid;

use super::status;
use crate::context::Context;

/// Returns whether this server's record of a volume names this id on the engine as the current one.
pub(super) fn is_here(context: &Context, volume: Id<Volume>, engine: Uuid) -> bool {
    status(context, volume).engine_id == Some(engine.to_string())
}

/// Writes this server into the document of a declared volume, if it is the space's home and has the
/// volume. The home of a copy that has lost may have written itself there.
pub(super) async fn follow_home(
    context: &Context,
    volume: &Doc<Volume>,
    engine: Uuid,
) -> Result<(), EditError> {
    let me = context.me;
    let is_home = context.replica.get(volume.space).is_some_and(|one| one.placement.server == me);
    if !is_home || !is_here(context, volume.id(), engine) {
        return Ok(());
    }
    let edit = context.replica.edit(volume.id(), Author::Server(me), move |edit| {
        edit.set(Volume::server, Id::from_uuid(me.0));
        Ok(())
    });
    edit.await.map(drop)
}

/// Returns whether a volume on the engine belongs to this server's copy of a deleted space, and the
/// home of another copy has deleted its document. Each home keeps its volume for the retention.
pub(super) fn outlived_document(context: &Context, volume: &Doc<Volume>, engine: Uuid) -> bool {
    let Context { replica, me, .. } = context;
    let is_automatic = replica
        .tombstone(volume.id())
        .is_some_and(|one| matches!(one.deleted_by, Author::Server(by) if by != *me));
    let own_copy = |space: Doc<Space>| space.copies.get(&Id::from_uuid(me.0)).copied();
    let copy = replica.deleted(volume.space).and_then(own_copy);
    // An undeleted space takes the volumes over under other documents.
    let uses = |other: &Doc<Volume>| {
        other.engine == Some(engine) || other.reattach.is_some_and(|one| one.engine == engine)
    };
    is_automatic
        && copy.is_some_and(|copy| Volume::engine_id_of(volume.id(), copy) == engine)
        && !replica.list::<Volume>().iter().any(uses)
}
