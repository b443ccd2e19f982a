//! Tells whether the backup of a space lacks room on its keeper.

use knot_core::{
    model::{Shortage, Space, SpaceBackups},
    replica::{Doc, Replica},
};

use super::archives::ArchiveFailures;

/// Returns the room that a backup of a space or of its archives lacks, unless its server has chosen another keeper since.
pub fn shortage(replica: &Replica, space: &Doc<Space>) -> Option<Shortage> {
    let record = |server| replica.record::<SpaceBackups>(SpaceBackups::subject(space.id()), server);
    let is_open = |one: &Shortage, keeper| one.missing > 0 && Some(one.keeper) == keeper;
    let current =
        record(space.placement.server).and_then(|SpaceBackups { shortage, keeper, .. }| {
            shortage.filter(|one| is_open(one, keeper))
        });
    current.or_else(|| {
        let all = replica.all_records::<ArchiveFailures>(ArchiveFailures::subject(space.id()));
        all.into_iter().find_map(|(server, of_archives)| {
            of_archives
                .shortage
                .filter(|one| is_open(one, record(server).and_then(|its| its.keeper)))
        })
    })
}
