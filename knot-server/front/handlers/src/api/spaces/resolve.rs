//! Resolving the conflicts of a space.

use axum::{extract::State, http::StatusCode};
use knot_api::{Resolution, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::resolve;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Resolves the conflict of a field, with one of its values or another one.
    RESOLVE_SPACE => resolve { request_body = Resolution, responses((status = 200, body = Space)) }
}

async fn resolve(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Resolution>,
) -> SpaceResult {
    let committed = resolve::resolve(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
