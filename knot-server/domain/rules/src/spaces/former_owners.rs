//! Withholds the backups of a space's former owners, which can have files that they deleted before they gave it away.

use std::iter::successors;

use knot_backups::volumes::lineage;
use knot_core::{
    id::Id,
    model::{Snapshot, Source, Space, User},
    replica::{Doc, Replica},
};
use knot_facts::backups::untouched::has_exact_files;
use knot_server_state::{access::Caller, auth::roles::Permission};

/// Maximum number of ids of one user that are followed. Each undelete adds one.
const MAX_IDS: usize = 16;

/// Returns whether a backup may have files that the owner of a space was never given.
pub(crate) fn is_private(replica: &Replica, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    snapshot.owner.is_some_and(|user| !is_owner(space, user))
        && !is_chosen(replica, space, snapshot)
        && !has_exact_files(replica, space, snapshot)
}

/// Returns whether a backup may have files that the owner was never given, and no caller has the right to use it.
pub fn is_withheld(
    replica: &Replica,
    caller: Option<&Caller>,
    space: &Doc<Space>,
    snapshot: &Snapshot,
) -> bool {
    let may_use = |caller: &Caller| snapshot.owner == Some(caller.user) || may_use_all(caller);
    is_private(replica, space, snapshot) && !caller.is_some_and(may_use)
}

/// Returns whether a caller may use the files of any former owner.
pub(super) fn may_use_all(caller: &Caller) -> bool {
    caller.may(Permission::SeeSpaces) && caller.may(Permission::EnterSpaces)
}

/// Returns whether a user owns a space, under this id or a later one.
pub(super) fn is_owner(space: &Space, user: Id<User>) -> bool {
    let ids = successors(Some(user), |id| Some(Doc::<User>::successor_id(*id)));
    ids.take(MAX_IDS).any(|id| id == space.owner())
}

/// Returns whether the space waits for this backup, or was created from it.
fn is_chosen(replica: &Replica, space: &Doc<Space>, snapshot: &Snapshot) -> bool {
    matches!(&space.fill.source, Source::Snapshot(source) if *source == snapshot.reference)
        && (space.pending_fill().is_some()
            || lineage::last_id(replica, snapshot.space) != space.id())
}
