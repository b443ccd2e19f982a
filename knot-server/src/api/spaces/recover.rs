//! Recovers the spaces of a lost server.
//!
//! A recovery raises the term immediately, since no home can do it. The old copy may run until the
//! old home learns of the new term.

use axum::{Json, extract::State};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use knot_api::{RecoverSpace, Recoveries, Recovery, Space};
use knot_core::{
    id::ServerId,
    model::{self, DesiredState, Server},
    replica::{CausalityToken, Doc},
};

use super::{SpaceResult, change, to_change};
use crate::{
    access::{
        Caller, Lookup,
        lookup::find_server,
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability, cluster::server_name},
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::{PathParam, QueryParams},
    },
    problem::{Code, Problem},
    spaces::recover::plan::{self, Plan, Planner, Scope},
};

/// Maximum number of edits that wait for their commit. Other requests queue behind them.
const MAX_CONCURRENT_EDITS: usize = 32;

/// Shows where a recovery would place a space, how old its files would be, and what would be lost.
#[utoipa::path(
    get, path = "/spaces/{space}/recover", tag = "spaces", responses((status = 200, body = Recovery)),
    params(RecoverSpace, ("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn preview_recovery(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(request): QueryParams<RecoverSpace>,
) -> Result<WithToken<Json<Recovery>>, Problem> {
    let space = to_change(&app, &caller, &key, SpaceAction::Relocate)?;
    Ok(caller.answer(Json(preview(&app, &caller, &space, &request)?), &document_token(&space)))
}

pub(crate) fn preview(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    request: &RecoverSpace,
) -> Result<Recovery, Problem> {
    Ok(plan::describe(app, space, Ok(&plan_one(app, caller, space, request)?)))
}

/// Gives a space a new home immediately, because the old one is lost.
///
/// The new home restores the last backup before it starts the space. If the old home is still running
/// the space, it stops its copy and archives the volumes as soon as it learns of the recovery.
#[utoipa::path(
    post, path = "/spaces/{space}/recover", tag = "spaces", request_body = RecoverSpace,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn recover(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(request): Body<RecoverSpace>,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Relocate)?;
    let plan = plan_one(&app, &caller, &space, &request)?;
    let (from, to) = (space.placement.server, plan.to);
    let shown = change(&app, &caller, &space, move |edit| plan.apply(edit)).await?;
    tracing::warn!(space = %space.id(), %from, %to, request.force, by = %caller.user,
        "space recovered; its old home may still be running it");
    Ok(shown)
}

/// Shows what a recovery of all spaces of a server would do.
#[utoipa::path(
    get, path = "/servers/{server}/recover", tag = "servers", responses((status = 200, body = Recoveries)),
    params(("server" = String, Path, description = "The lost server's name or id."), RecoverSpace)
)]
pub(in crate::api) async fn preview_recoveries(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(request): QueryParams<RecoverSpace>,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    let (shown, _) = plan_all(&app, &caller, find_lost(&app, &key, &request)?, &request).await;
    Ok(caller.answer(Json(shown), &CausalityToken::new()))
}

/// Recovers all spaces of a lost server that the caller may move.
///
/// Spaces that fit on no server, or that have files but no backup, stay and are named in the
/// response. Repeat the request to continue with them, or after an interruption.
#[utoipa::path(
    post, path = "/servers/{server}/recover", tag = "servers", request_body = RecoverSpace,
    responses((status = 200, body = Recoveries)),
    params(("server" = String, Path, description = "The lost server's name or id."))
)]
pub(in crate::api) async fn recover_all(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(request): Body<RecoverSpace>,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    let (shown, plans) = plan_all(&app, &caller, find_lost(&app, &key, &request)?, &request).await;
    tracing::warn!(from = key, spaces = plans.len(), by = %caller.user, "recovering spaces");
    let edits = stream::iter(plans).map(|plan| {
        app.replica.edit(plan.space, caller.author(), move |edit| {
            plan.apply(edit);
            Ok(())
        })
    });
    let (mut edits, mut token) = (edits.buffered(MAX_CONCURRENT_EDITS), CausalityToken::new());
    while let Some(committed) = edits.try_next().await? {
        token.extend(&committed.token());
    }
    Ok(caller.answer(Json(shown), &token))
}

fn plan_one(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    request: &RecoverSpace,
) -> Result<Plan, Problem> {
    // A space that still waits for its files does not run, so users may choose again.
    if space.pending_fill().is_none() {
        check_lost(app, space.placement.server, request)?;
    }
    Planner::new(app, caller, request, Scope::Space).plan(space)
}

/// Plans the recovery of those spaces of a server that the caller may move, running ones first.
pub(crate) async fn plan_all(
    app: &App,
    caller: &Caller,
    lost: ServerId,
    request: &RecoverSpace,
) -> (Recoveries, Vec<Plan>) {
    let mut spaces = Lookup::new(app).spaces_of(caller);
    spaces.retain(|space| {
        space.placement.server == lost && permissions::may(caller, space, SpaceAction::Relocate)
    });
    spaces.sort_by_cached_key(|space| (space.desired != DesiredState::Running, space.name.clone()));
    let mut planner = Planner::new(app, caller, request, Scope::Server);
    let (mut shown, mut plans) = (Recoveries::default(), Vec::new());
    for space in spaces {
        let plan = planner.plan(&space);
        shown.spaces.push(plan::describe(app, &space, plan.as_ref()));
        plans.extend(plan);
        tokio::task::consume_budget().await;
    }
    (shown, plans)
}

/// Finds an unreachable member, or a server that was removed.
pub(crate) fn find_lost(app: &App, key: &str, request: &RecoverSpace) -> Result<ServerId, Problem> {
    let server = find_server(app, key).or_else(|problem| {
        let mut removed = app.replica.all_deleted::<Server>().into_iter();
        removed.rfind(|one| one.name == key || one.id().to_string() == key).ok_or(problem)
    });
    let server = ServerId(server?.id().uuid());
    check_lost(app, server, request).map(|()| server)
}

fn check_lost(app: &App, home: ServerId, request: &RecoverSpace) -> Result<(), Problem> {
    if request.force || app.reachability(home) != Reachability::Reachable {
        return Ok(());
    }
    let detail = format!(
        "the home {} is reachable: use a move instead; with `force`, a space may run on both servers \
         for a while",
        server_name(app, home)
    );
    Err(Problem::new(Code::HomeReachable, detail))
}
