//! Changes the home of a space: a move if the home is reachable, a recovery if it is lost.
//!
//! The home carries out a move: it stops the space, then raises the term. A recovery raises the
//! term immediately, since no home can do it. The old copy may run until the old home learns of the
//! new term. If both homes use the same engine, the volumes follow the space. Otherwise the space
//! starts with empty volumes, but only if the request allows it.

use axum::extract::State;
use knot_core::{
    id::ServerId,
    model::{self, Move, Placement, Template, Volume},
    replica::Doc,
};

use super::{
    super::{
        body::Body,
        caller::PathParam,
        types::{MoveSpace, NewVolumes, RecoverSpace, Space},
    },
    SpaceResult, change, place, to_change,
};
use crate::access::{
    App, Caller, Code, Lookup, Problem, Reachability, lookup::server_name,
    permissions::SpaceAction, start::template_deleted,
};
use knot_spaces::engines;

/// Moves a space to another server.
///
/// Its home stops the space and hands it over; the new home then starts it again, if it was
/// running.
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
    let (to, empty) = check_target(&app, &space, &server, volumes)?;
    let home = space.placement.server;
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
        let term = edit.placement.term.max(edit.moving.placement.term) + 1;
        let placement = Placement { term, server: to };
        edit.set(
            model::Space::moving,
            Move {
                placement,
                volumes: if empty {
                    model::MovedVolumes::Empty
                } else {
                    model::MovedVolumes::Shared
                },
            },
        );
    });
    let shown = shown.await?;
    tracing::info!(space = %space.id(), %to, empty, by = %caller.user, "move requested");
    Ok(shown)
}

/// Gives a space a new home immediately, because the old one is lost.
///
/// If the old home is still running the space, it stops its copy and archives the volumes as soon
/// as it learns of the recovery.
#[utoipa::path(
    post, path = "/spaces/{space}/recover", tag = "spaces", request_body = RecoverSpace,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn recover(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(RecoverSpace { server, volumes, force }): Body<RecoverSpace>,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Relocate)?;
    let before = space.placement;
    let home = server_name(&app, before.server);
    let reachable = app.reachability(before.server) == Reachability::Reachable;
    if reachable && !force {
        return Err(Problem::new(
            Code::HomeReachable,
            format!(
                "{home}, the home of {}, is reachable: move the space instead; with `force`, it \
                 may run on both servers for a while",
                space.name
            ),
        ));
    }
    let (to, empty) = check_target(&app, &space, &server, volumes)?;
    let shown = change(&app, &caller, &space, move |edit| {
        // The new term supersedes a move that is in progress.
        let term = edit.placement.term.max(edit.moving.placement.term) + 1;
        let placement = Placement { term, server: to };
        edit.set(model::Space::placement, placement);
        if empty {
            edit.set(model::Space::volumes_reset_at, placement);
        }
    });
    let shown = shown.await?;
    tracing::warn!(space = %space.id(), from = %before.server, %to, empty, force, by = %caller.user,
        "space recovered; its old home may still be running it");
    Ok(shown)
}

/// Returns the new home that a caller has named, and whether the space starts there with empty
/// volumes.
fn check_target(
    app: &App,
    space: &Doc<model::Space>,
    server: &str,
    volumes: Option<NewVolumes>,
) -> Result<(ServerId, bool), Problem> {
    let template: Doc<Template> =
        app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    let to = place::check_home(app, server, &template)?;
    let from = space.placement.server;
    let name = Lookup::new(app).space_name(space);
    if to == from && space.moving_to().is_none() {
        return Err(Problem::new(
            Code::InvalidValue,
            format!("{name} is already on {}: choose another server", server_name(app, to)),
        ));
    }
    if to == from || engines::share_engine(&app.replica, &template.platform, from, to) {
        return Ok((to, false));
    }
    let local = local_data(app, space, &template);
    if local.is_empty() {
        return Ok((to, false));
    }
    match volumes {
        Some(NewVolumes::Empty) => Ok((to, true)),
        None => Err(Problem::new(
            Code::VolumesNotMovable,
            format!(
                "{} on {} cannot follow {name} to {}, which uses another engine: allow new, empty \
                 volumes there; {} archives the old ones",
                local.join(", "),
                server_name(app, from),
                server_name(app, to),
                server_name(app, from)
            ),
        )),
    }
}

/// Returns descriptions of the data that a space has on its home's engine.
fn local_data(app: &App, space: &Doc<model::Space>, template: &Template) -> Vec<String> {
    let mut local: Vec<_> = template.volumes.keys().map(|name| format!("volume {name}")).collect();
    if template.platform == "local" {
        local.push("its home directory".to_owned());
    }
    for volume in app.replica.list::<Volume>() {
        let declared =
            volume.is_declared(volume.id()) && template.volumes.contains_key(&volume.name);
        if volume.space == space.id() && !declared {
            local.push(format!("volume {}", volume.name));
        }
    }
    local
}
