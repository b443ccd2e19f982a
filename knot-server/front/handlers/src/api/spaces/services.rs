//! Lists the services of a space, and restarts one.

use axum::{extract::State, http::StatusCode, response::Response};
use knot_api::{RestartService, Services, Space};
use knot_core::names::Purpose;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::spaces::services;
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::Problem,
};
use knot_server_views::services::seen_by;

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the services of a space, with their states, ports and volumes.
    LIST_SERVICES => list { responses((status = 200, body = Services)) }

    /// Restarts a service, with the secrets that the space gets now. Terminals and other services keep running.
    ///
    /// It keeps the Compose files and the template revision of the space's start.
    /// Services that share its network restart with it. The response comes at once: in `setup.service_states`, the
    /// service is `restarting`, and then `starting` until it has passed its health check.
    /// If `empty_volumes` restarts the whole space, the service has `emptied` in the next generation.
    RESTART_SERVICE => restart { request_body = RestartService, responses((status = 200, body = Space)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    query.answer(&caller, &seen_by(&app, &caller, &space).await, &document_token(&space))
}

async fn restart(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, service)): PathParam<(String, String)>,
    Body(wanted): Body<RestartService>,
) -> SpaceResult {
    let committed = services::restart(&app, &caller, &key, &service, &wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
