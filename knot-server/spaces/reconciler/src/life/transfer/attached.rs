//! Gives a copy, or a new space from a backup, its own volume in place of each one that was attached to its origin.
//!
//! The new volume has the same mount point, and ends with its space.

use knot_backups::volumes::lineage;
use knot_core::{
    id::{Author, Id},
    model::{Placement, Space, Tree, Volume},
    replica::{Doc, EditError},
};
use knot_facts::first_trees;

use crate::context::Context;

/// Returns the other space whose files a space is waiting for, as its first ones.
pub(super) fn origin(space: &Space) -> Option<Id<Space>> {
    let is_first = space.filled == Placement::default() && space.files_from_copy().is_none();
    space.original.or(space.restored_from).filter(|_| is_first && space.pending_fill().is_some())
}

/// Returns the tree of `space` that gets the files of a tree of its origin, and records its mount point.
pub(super) async fn own_tree(
    context: &Context,
    space: &Doc<Space>,
    platform: &str,
    tree: &Tree,
) -> Result<Tree, EditError> {
    let replica = &context.replica;
    let Some(origin) = origin(space).map(|id| lineage::last_id(replica, id)) else {
        return Ok(tree.clone());
    };
    if let Some(chosen) = first_trees::of(space).remove(tree).filter(|chosen| chosen != tree) {
        return Ok(chosen);
    }
    let id = tree.volume(origin);
    let source = replica.get(id).or_else(|| replica.deleted(id));
    let name = match tree {
        Tree::Volume(name) if source.as_ref().is_some_and(|one| one.is_attached(id)) => {
            name.clone()
        }
        Tree::Home | Tree::Volume(_) => return Ok(tree.clone()),
        // The end of the id keeps the name apart from those that the template declares.
        Tree::Attached(uuid) => {
            let name = source.as_ref().map_or("attached", |one| &one.name);
            format!("{name:.40}-{:04x}", uuid.as_u128() & 0xffff)
        }
    };
    let size = source.as_ref().and_then(|one| one.size);
    // A volume that was detached since the backup becomes an unused one.
    let mounted = source.filter(|one| lineage::last_id(replica, one.space) == origin);
    let path = mounted.map(|one| one.path.clone()).unwrap_or_default();
    let (own, me) = (Tree::Volume(name.clone()), context.me);
    let (owner, space, platform) = (space.owner(), space.id(), platform.to_owned());
    let put = replica.put(own.volume(space), Author::Server(me), move |edit| {
        edit.set(Volume::name, name);
        edit.set(Volume::space, space);
        edit.set(Volume::owner, owner);
        edit.set(Volume::platform, platform);
        edit.set(Volume::server, Id::from_uuid(me.0));
        edit.set(Volume::size, size);
        edit.set(Volume::dropped, true);
        edit.set(Volume::path, path);
        Ok(())
    });
    put.await.map(|_| own)
}
