//! Keeps a space: extends its time to live, or takes it over from a confined token.

use axum::{extract::State, http::StatusCode};
use knot_api::{ExtendSpace, Space};
use knot_server_http::http::{body::Body, extract::PathParam};
use knot_server_rules::spaces::{confined, lifetime};
use knot_server_state::{access::Caller, app::App};

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Gives a space more time to live, or removes that limit.
    ///
    /// The template's `max_ttl` limits the whole time, and so does a confined token. A space that was stopped
    /// at its deadline stays stopped.
    EXTEND_SPACE => extend { request_body = ExtendSpace, responses((status = 200, body = Space)) }

    /// Makes the space of a confined token an ordinary space of its owner.
    ///
    /// The token loses the space, which then lives as long as its template allows. It gets no secrets until the owner consents.
    TAKE_OVER_SPACE => take_over { responses((status = 200, body = Space)) }
}

async fn extend(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<ExtendSpace>,
) -> SpaceResult {
    let committed = lifetime::extend(&app, &caller, &key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

async fn take_over(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> SpaceResult {
    let committed = confined::take_over(&app, &caller, &key).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}
