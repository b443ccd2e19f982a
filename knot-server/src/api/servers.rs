//! The cluster's servers: listing, inviting and removing them.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{Invitation, Invite, Server, ServerState, Servers};
use knot_core::{
    id::ServerId,
    model::{self, ServerStatus},
    names::Names,
    replica::Doc,
};

use crate::{
    access::{Caller, lookup::server_names},
    app::{App, Reachability, cluster},
    cluster::servers,
    http::{
        body::Body,
        causality::{WithToken, recent, tombstone_token},
        extract::{PathParam, QueryParams},
        list::ListQuery,
    },
    problem::Problem,
};

/// Lists the servers of the cluster, and whether this server can reach them.
#[utoipa::path(get, path = "/servers", tag = "servers", responses((status = 200, body = Servers)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let names = server_names(&app);
    let mut servers: Vec<_> =
        cluster::members(&app).iter().map(|server| show(&app, server, &names)).collect();
    servers.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let token = recent::<model::Server>(&app.replica, |_| true);
    query.answer(&caller, &Servers { servers }, &token)
}

/// Creates an invitation for a new server. Requires admin rights.
#[utoipa::path(
    post, path = "/servers/tokens", tag = "servers", request_body = Invite,
    responses((status = 201, body = Invitation))
)]
pub(super) async fn invite(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<Invite>,
) -> Result<WithToken<(StatusCode, Json<Invitation>)>, Problem> {
    let invitation = servers::invite(&app, &caller, wanted).await?;
    let shown = recent::<model::Server>(&app.replica, |_| true);
    Ok(caller.answer((StatusCode::CREATED, Json(invitation)), &shown))
}

/// Options of a removal.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteQuery {
    /// Whether to give up the spaces and volumes of a drained server.
    #[serde(default)]
    abandon: bool,
}

/// Removes a server from the cluster, or revokes an invitation. Requires admin rights.
///
/// Removal is permanent. Drain the server first, or the changes that only it holds are lost.
#[utoipa::path(
    delete, path = "/servers/{server}", tag = "servers", responses((status = 204)),
    params(DeleteQuery, ("server" = String, Path, description = "The server's name or id."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(query): QueryParams<DeleteQuery>,
) -> Result<WithToken<StatusCode>, Problem> {
    let server = servers::remove(&app, &caller, &key, query.abandon).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(server.into())))
}

/// Returns a server in the API's form.
pub(crate) fn show(app: &App, server: &Doc<model::Server>, names: &Names<()>) -> Server {
    let id = ServerId(server.id().uuid());
    let status: Option<ServerStatus> = app.replica.record(server.id(), id);
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    Server {
        id: id.to_string(),
        name: names.of(server.id().uuid()).unwrap_or_default().to_owned(),
        zone: non_empty(&server.zone),
        quic: non_empty(&server.quic),
        http: non_empty(&server.http),
        ssh: non_empty(&server.ssh),
        state: match app.reachability(id) {
            Reachability::Reachable => ServerState::Live,
            Reachability::Unreachable { .. } => ServerState::Unreachable,
        },
        clock_skew_seconds: Some(id)
            .filter(|id| *id != app.replica.me())
            .and_then(|id| app.cluster.skew(id)),
        is_self: id == app.replica.me(),
        platforms: status.map(|status| status.platforms).unwrap_or_default(),
    }
}
