//! Tells whether the backup of a space lacks room on its keeper.

use knot_core::{
    model::Space,
    replica::{Doc, Replica},
};
use knot_records::{Shortage, SpaceBackups};

use super::retries::Retries;
use crate::aside::archives;

/// Returns the room that a backup of a space or of its archives lacks, unless its server has chosen another keeper since.
pub fn shortage(replica: &Replica, space: &Doc<Space>) -> Option<Shortage> {
    let record = |server| replica.record::<SpaceBackups>(SpaceBackups::subject(space.id()), server);
    let home = space.placement.server;
    let of_files = record(home).map(|record| (home, Retries::of_files(&record)));
    let mut of_archives = replica.all_records::<Retries>(Retries::subject(space.id()));
    // Users can remove the archives that have not fitted.
    of_archives.retain(|(server, retries)| {
        retries.shortage.is_some()
            && record(*server)
                .is_some_and(|own| archives::due(replica, space, *server, &own).is_some())
    });
    of_files.into_iter().chain(of_archives).find_map(|(server, retries)| {
        let shortage = retries.open_shortage()?;
        (record(server)?.keeper == Some(shortage.keeper)).then_some(shortage)
    })
}
