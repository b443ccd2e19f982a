//! Collects what is known against recovering a space from a backup. The offer and the preview both say it.

use knot_backups::{
    keepers::keeper_of,
    volumes::{audience::is_private, catalogue, gaps},
};
use knot_core::{model::Space, replica::Doc};
use knot_facts::{
    backups::{incomplete, standing},
    image_stock::{Needed, all_held},
};
use knot_records::Snapshot;
use knot_server_state::{
    access::lookup::user_name,
    app::{App, cluster::server_name},
};

use crate::spaces::{before_share, keeper_reach};

/// Returns a clause for each warning. None names a file, because not every reader may enter the space.
pub(super) fn of(app: &App, space: &Doc<Space>, snapshot: &Snapshot) -> Vec<String> {
    let faults = incomplete::faults(snapshot).into_iter().map(str::to_owned);
    faults.chain(around(app, space, snapshot)).collect()
}

/// Returns the warnings that are not about the content of the snapshot.
pub(super) fn around(app: &App, space: &Doc<Space>, snapshot: &Snapshot) -> Vec<String> {
    let all = catalogue::of_space(&app.replica, snapshot.space);
    let mut warnings = Vec::from_iter(gaps::passed_over(snapshot, &all, &space.name));
    warnings.extend(standing(&app.replica, space).unsaved_work.map(str::to_owned));
    if is_private(&app.replica, space, snapshot) {
        warnings.push("the backup can have files that a former owner has deleted".to_owned());
    }
    let guests = before_share::ended_by_recovery(space.id(), space, snapshot);
    if !guests.is_empty() {
        let names =
            Vec::from_iter(guests.into_iter().map(|guest| user_name(app, guest))).join(", ");
        warnings.push(format!(
            "the space will no longer be shared with {names}, because the backup can have files from before that share"
        ));
    }
    let mut newer = all.iter().take_while(|one| one.reference != snapshot.reference);
    if let Some(keeper) = newer.find_map(|one| keeper_reach::absent_keeper(app, &one.reference)) {
        let keeper = server_name(app, keeper);
        warnings.push(format!("{keeper} has a newer backup, but does not answer"));
    }
    if keeper_of(&snapshot.reference).is_some() && lacks_image(app, space) {
        warnings.push("an image of the space is missing, unless a registry has it".to_owned());
    }
    warnings
}

/// Returns whether a space needs an image that no keeper would hand out now.
fn lacks_image(app: &App, space: &Doc<Space>) -> bool {
    let mut held = all_held(&app.replica, space.id());
    held.retain(|(server, _)| keeper_reach::serves(app, *server));
    let needed = Needed::of(&app.replica, space.id()).images;
    needed.iter().any(|item| !held.iter().any(|(_, other)| other == item))
}
