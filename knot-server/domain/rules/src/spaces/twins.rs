//! The rules for twins: spaces that are created twice, with one idempotency key on both sides of a partition.
//!
//! No server can rule that out, so each copy gets volumes of its own. One copy wins everywhere. Users
//! see the others, and can continue with their files instead.
//! Until the partition heals, each copy runs its startup script, and counts towards the owner's limits on its side.
//!
//! The create sets `volumes_reset_at` to its own placement, and in both fields the larger value
//! wins. `copies` records each first placement, from which any server derives the notice. To
//! restore a copy, its server fills new volumes from its archives. Lowering `volumes_reset_at`
//! instead would make the winner's backups count as the newest.
//!
//! If all possible homes share one engine, the create resets nothing, so the volumes follow the
//! winner. A winner that finds the other copy there raises the term.

use knot_api::OtherCopy;
use knot_core::{
    id::ServerId,
    model::{Placement, Space, Template, Volume},
    replica::{Committed, Doc},
};
use knot_engine::Platform;
use knot_facts::{aside::id_of_copy, indexes::volumes_of, servers::share_engine};
use knot_records::{AsideSet, SpaceStatus, VolumeStatus};
use knot_server_state::{
    access::{Caller, check_isolation, permissions::SpaceAction},
    app::{
        App, Reachability,
        cluster::{server_id, server_name},
    },
    problem::{Code, Problem},
};

use super::{
    before_share, change, former_owners, newer_work, place, start::template_deleted, to_change,
};

/// Minimum length of the part of an id that names a copy. Its files may not be in the list of backups yet, where a shorter
/// one would be checked against all others.
const MIN_KEY_LEN: usize = 8;

/// Returns the placement of a new space with an idempotency key, if it needs volumes of its own. It
/// needs none if every possible home has the same engine: all copies then use the same files.
pub(super) fn first_placement(app: &App, template: &Template, home: ServerId) -> Option<Placement> {
    let shares = |other: &ServerId| {
        *other == home || share_engine(&app.replica, &template.platform, home, *other)
    };
    let needs_own = !place::candidates(&app.replica, template).iter().all(shares);
    needs_own.then_some(Placement { term: 1, server: home })
}

/// A copy of a space that has run on a member of the cluster, and whose files the space does not use.
pub(super) struct LostCopy {
    /// The id of its files among the backups.
    id: String,
    pub(super) server: ServerId,
    /// The placement that its volumes are named after.
    placement: Placement,
    /// Descriptions of the files that are left of it.
    files: Vec<String>,
}

fn lost_copies(app: &App, space: &Doc<Space>) -> Vec<LostCopy> {
    let lost = |(server, placement): (ServerId, Placement)| {
        app.replica.get(server_id(server))?;
        let status: SpaceStatus = app.replica.record(space.id(), server)?;
        status.files_term()?;
        let is_kept = |volume: &Doc<Volume>| {
            let engine = Volume::engine_id_of(volume.id(), placement).to_string();
            let kept = app.replica.record::<VolumeStatus>(volume.id(), server).unwrap_or_default();
            kept.engine_id.iter().chain(&kept.archived).any(|name| *name == engine)
                && !volume.discard.contains(&engine)
        };
        let mut volumes = volumes_of(&app.replica, space.id());
        volumes.retain(is_kept);
        let home = (status.driver == Platform::Local.as_str()).then(|| "home directory".to_owned());
        let volumes = volumes.iter().map(|volume| format!("volume {}", volume.name));
        let id = id_of_copy(space.id(), server, placement);
        Some(LostCopy { id, server, placement, files: home.into_iter().chain(volumes).collect() })
    };
    space.other_copies().filter_map(lost).collect()
}

/// Returns the other copies of a space in the API's form, including those that recoveries have left behind.
/// Lists and events have no caller.
pub fn show(app: &App, caller: Option<&Caller>, space: &Doc<Space>) -> Vec<OtherCopy> {
    let show = |LostCopy { id, server, files, .. }| OtherCopy {
        id,
        server: server_name(app, server),
        server_id: server.to_string(),
        files,
        backup: None,
        refusal: None,
    };
    lost_copies(app, space)
        .into_iter()
        .map(show)
        .chain(newer_work::show(app, caller, space))
        .collect()
}

/// Returns the copy whose id begins with a key.
pub(super) fn find(app: &App, space: &Doc<Space>, key: &str) -> Option<LostCopy> {
    let mut all = lost_copies(app, space).into_iter();
    all.find(|copy| key.len() >= MIN_KEY_LEN && copy.id.starts_with(key))
}

/// Continues a space on the server of another copy, with that copy's files. `set` has what is known about them.
pub(super) async fn restore(
    app: &App,
    caller: &Caller,
    key: &str,
    LostCopy { server, placement, files, .. }: LostCopy,
    set: AsideSet,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Relocate)?;
    let template = app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    before_share::check_old_files(caller, &space)?;
    former_owners::check_aside(caller, &space, set.owner)?;
    before_share::check_restore(&space, &set)?;
    let name = server_name(app, server);
    if files.is_empty() {
        return Err(Problem::new(Code::NotFound, format!("the copy on {name} has left no files")));
    }
    if app.reachability(server) != Reachability::Reachable {
        // For `HomeUnreachable`, clients would try the other servers, and move the space to one that is cut off.
        let detail = format!("{name} has the files, but is unreachable: wait until it is back");
        return Err(Problem::new(Code::UpstreamFailed, detail));
    }
    place::check_home(app, &server.to_string(), &template)?;
    check_isolation(app, caller, space.template, server)?;
    let from = space.placement;
    let committed = change(app, caller, &space, move |edit| {
        // Of two concurrent requests, the second must not begin again.
        if edit.placement == from {
            before_share::note_restore(edit, server);
            Space::restore_copy(edit, server, placement);
        }
    });
    let committed = committed.await?;
    tracing::info!(space = %space.id(), %server, by = %caller.user, "other copy restored");
    Ok(committed)
}
