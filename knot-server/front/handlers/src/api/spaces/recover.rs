//! Recovers the spaces of a lost server, or of a dead node of Nomad.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{RecoverSpace, Recoveries, Recovery, Space};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_monitoring::activity::notes::note_document;
use knot_server_rules::spaces::{nodes, recover, to_change};
use knot_server_state::{
    access::{Caller, permissions::SpaceAction},
    app::App,
    problem::Problem,
};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Shows where a recovery would place a space, how old its files would be, and what would be lost.
    PREVIEW_RECOVERY => preview_recovery {
        responses((status = 200, body = Recovery)),
        params(RecoverSpace),
    }

    /// Gives a space a new home immediately, because the old one is lost.
    ///
    /// The new home restores the last backup before it starts the space. If the old home is still running
    /// the space, it stops its copy and archives the volumes as soon as it learns of the recovery.
    RECOVER_SPACE => recover {
        request_body = RecoverSpace,
        responses((status = 200, body = Space)),
    }

    /// Shows what a recovery of all spaces of a server would do.
    PREVIEW_RECOVERIES => preview_recoveries {
        responses((status = 200, body = Recoveries)),
        params(RecoverSpace),
    }

    /// Recovers all spaces of a lost server that the caller may move.
    ///
    /// Spaces that fit on no server, or that have files but no backup, stay and are named in the
    /// response. Repeat the request to continue with them, or after an interruption.
    RECOVER_SPACES => recover_all {
        request_body = RecoverSpace,
        responses((status = 200, body = Recoveries)),
    }

    /// Shows what would become of the spaces on a silent node of Nomad if it were given up.
    PREVIEW_NODE_RECOVERY => preview_node_recovery { responses((status = 200, body = Recoveries)) }

    /// Gives up a dead node of Nomad, and restarts its spaces on other nodes.
    ///
    /// The spaces keep their homes and their CSI volumes. The request is refused while the agent of one of
    /// them is connected.
    RECOVER_NODE => recover_node { responses((status = 200, body = Recoveries)) }
}

async fn preview_recovery(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(request): QueryParams<RecoverSpace>,
) -> Result<WithToken<Json<Recovery>>, Problem> {
    let space = to_change(&app, &caller, &key, SpaceAction::Relocate)?;
    Ok(caller
        .answer(Json(recover::preview(&app, &caller, &space, &request)?), &document_token(&space)))
}

async fn recover(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(request): Body<RecoverSpace>,
) -> SpaceResult {
    let committed = recover::recover(&app, &caller, &key, &request).await?;
    if let Some(space) = app.replica.get(committed.id) {
        note_document(&app.replica, "server", space.placement.server.document());
    }
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn preview_recoveries(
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

async fn recover_all(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(request): Body<RecoverSpace>,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    let (shown, token) = recover::recover_all(&app, &caller, &key, &request).await?;
    Ok(caller.answer(Json(shown), &token))
}

async fn preview_node_recovery(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    Ok(caller.answer(Json(nodes::preview(&app, &caller, &key).await?), &CausalityToken::new()))
}

async fn recover_node(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Recoveries>>, Problem> {
    let (shown, token) = nodes::recover(&app, &caller, &key).await?;
    Ok(caller.answer(Json(shown), &token))
}
