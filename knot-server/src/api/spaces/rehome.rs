//! Moves a space to another server, and describes the progress of its files.
//!
//! The home carries out a move: it stops the space, then raises the term. If both servers use the
//! same engine, the space keeps its volumes. Otherwise the target copies them first.

use axum::extract::State;
use knot_api::{MoveSpace, NewVolumes, Space, size};
use knot_core::{
    model::{self, Move, MovedVolumes, ObservedState, Source, SpaceStatus, Stage},
    replica::Doc,
};
use knot_spaces::engines::share_engine;

use super::{SpaceResult, change, to_change};
use crate::{
    access::{Caller, check_isolation, permissions::SpaceAction},
    app::{App, Reachability, cluster::server_name},
    http::{body::Body, extract::PathParam},
    problem::{Code, Problem},
    spaces::{
        place,
        recover::{already_there, stored_data},
        start::template_deleted,
    },
};

/// Moves a space to another server, with its volumes and its home directory.
///
/// The target copies most files while the space runs. The home then stops the space, sends the
/// rest, and hands it over. The new home starts it again, if it was running.
#[utoipa::path(
    post, path = "/spaces/{space}/move", tag = "spaces", request_body = MoveSpace,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn move_to(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(MoveSpace { server, volumes }): Body<MoveSpace>,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Relocate)?;
    let template = app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    let (home, to) = (space.placement.server, place::check_home(&app, &server, &template)?);
    check_isolation(&app, &caller, space.template, to)?;
    let has_files = !stored_data(&space, &template, &app.replica.list()).is_empty();
    let volumes = match (space.moving_to(), volumes) {
        (None, _) if to == home => return Err(already_there(&app, &space, to)),
        // This cancels the move. If the home has just handed the space over, it moves back.
        (Some(Move { volumes: MovedVolumes::Copied, .. }), _) if to == home => MovedVolumes::Copied,
        _ if to == home
            || !has_files
            || share_engine(&app.replica, &template.platform, home, to) =>
        {
            MovedVolumes::Shared
        }
        (_, Some(NewVolumes::Empty)) => MovedVolumes::Empty,
        (_, None) => MovedVolumes::Copied,
    };
    if app.reachability(home) != Reachability::Reachable {
        return Err(Problem::new(
            Code::HomeUnreachable,
            format!(
                "the home {} of {} is unreachable, so it cannot hand the space over: wait until it \
                 is back, or recover the space if the server is lost",
                server_name(&app, home),
                space.name
            ),
        ));
    }
    let shown = change(&app, &caller, &space, move |edit| {
        // A repeated request must not make the target start over.
        if edit.moving_to().is_none_or(|now| (now.placement.server, now.volumes) != (to, volumes)) {
            edit.set(model::Space::moving, Move { placement: edit.next_placement(to), volumes });
        }
    });
    let shown = shown.await?;
    tracing::info!(space = %space.id(), %to, ?volumes, by = %caller.user, "move requested");
    Ok(shown)
}

/// Describes the progress of a move or a restore, if there is one.
pub(super) fn progress(app: &App, space: &Doc<model::Space>) -> Option<String> {
    let status = |server| app.replica.record::<SpaceStatus>(space.id(), server).unwrap_or_default();
    if let Some(Source::Snapshot(_)) = space.pending_fill() {
        let home = status(space.placement.server);
        return Some(match (home.state, home.files.incoming(space.fill.placement)) {
            (ObservedState::Provisioning, Some(incoming)) => {
                format!("restoring files, {} so far", size(incoming.bytes))
            }
            (ObservedState::Provisioning, None) => "waiting to restore files".to_owned(),
            _ => "its next start restores the files of a backup".to_owned(),
        });
    }
    let placement =
        space.moving_to().filter(|planned| planned.volumes == MovedVolumes::Copied)?.placement;
    let incoming = status(placement.server).files.incoming(placement).cloned().unwrap_or_default();
    Some(match incoming.stage {
        Stage::Copying => format!("copying files, {} so far", size(incoming.bytes)),
        Stage::CaughtUp => format!("copying the last changes, {} so far", size(incoming.bytes)),
        Stage::Ready => "all files are copied".to_owned(),
        Stage::Failed(cause) => cause,
    })
}
