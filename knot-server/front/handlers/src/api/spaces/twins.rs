//! The twins of a space: its other copies, if it was created on both sides of a partition.

use axum::{extract::State, http::StatusCode};
use knot_api::{RestoreCopy, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::twins;
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Continues a space with the files of one of its `other_copies`, on the server that has them.
    ///
    /// A running space restarts. Its current files are archived, and listed as another copy.
    RESTORE_COPY => restore { request_body = RestoreCopy, responses((status = 200, body = Space)) }

    /// Removes the `other_copies` from a space. Their files stay archived.
    DISMISS_COPY => dismiss { responses((status = 200, body = Space)) }
}

async fn restore(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<RestoreCopy>,
) -> SpaceResult {
    let committed = twins::restore(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn dismiss(State(app): State<App>, caller: Caller, PathParam(key): PathParam) -> SpaceResult {
    let committed = twins::dismiss(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
