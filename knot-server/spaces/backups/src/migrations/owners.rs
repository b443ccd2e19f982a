//! Releases up to 0.2 record no owner in a snapshot.

use knot_core::{
    id::Id,
    model::{Snapshot, Space, User},
};

/// Returns who owned a space at the time of a snapshot. `None` if the snapshot names nobody, and no later change of
/// owner is recorded.
pub fn owner_of(space: &Space, snapshot: &Snapshot) -> Option<Id<User>> {
    snapshot.owner.or_else(|| Some(*space.former_owners.range(snapshot.time..).next()?.1))
}
