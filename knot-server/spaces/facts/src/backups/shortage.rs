//! Tells whether the backup of a space lacks room on its keeper.

use knot_core::{
    model::{Shortage, Space, SpaceBackups},
    replica::{Doc, Replica},
};

/// Returns the room that the last backup of a space has lacked, unless its home has chosen another keeper since.
pub fn shortage(replica: &Replica, space: &Doc<Space>) -> Option<Shortage> {
    let SpaceBackups { shortage, keeper, .. } = replica
        .record::<SpaceBackups>(SpaceBackups::subject(space.id()), space.placement.server)?;
    shortage.filter(|shortage| Some(shortage.keeper) == keeper)
}
