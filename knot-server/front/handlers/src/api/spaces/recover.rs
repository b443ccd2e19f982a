//! Recovers the spaces of a lost server, or of a dead node of Nomad.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{RecoverSpace, Recoveries, Recovery, Space};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::spaces::{nodes, recover, to_change};
use knot_server_state::{
    access::{Caller, permissions::SpaceAction},
    app::App,
    problem::Problem,
};

use super::{SpaceResult, respond};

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
    Ok(caller
        .answer(Json(recover::preview(&app, &caller, &space, &request)?), &document_token(&space)))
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
    let committed = recover::recover(&app, &caller, &key, &request).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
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
    let shown =
        recover::preview_all(&app, &caller, recover::find_lost(&app, &key, &request)?, &request)
            .await;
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
    let (shown, token) = recover::recover_all(&app, &caller, &key, &request).await?;
    Ok(caller.answer(Json(shown), &token))
}

/// Shows what would become of the spaces on a silent node of Nomad if it were given up.
#[utoipa::path(
    get, path = "/nodes/{node}/recover", tag = "servers", responses((status = 200, body = Recoveries)),
    params(("node" = String, Path, description = "The node's name or id in Nomad."))
)]
pub(in crate::api) async fn preview_node_recovery(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    Ok(caller.answer(Json(nodes::preview(&app, &caller, &key).await?), &CausalityToken::new()))
}

/// Gives up a dead node of Nomad, and restarts its spaces on other nodes.
///
/// The spaces keep their homes and their CSI volumes. The request is refused while the agent of one of
/// them is connected.
#[utoipa::path(
    post, path = "/nodes/{node}/recover", tag = "servers", responses((status = 200, body = Recoveries)),
    params(("node" = String, Path, description = "The node's name or id in Nomad."))
)]
pub(in crate::api) async fn recover_node(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    let (shown, token) = nodes::recover(&app, &caller, &key).await?;
    Ok(caller.answer(Json(shown), &token))
}
