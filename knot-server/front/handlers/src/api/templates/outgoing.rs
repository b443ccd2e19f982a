//! Single hosts that the spaces of a template may connect to.

use axum::{Json, extract::State};
use knot_api::AppliedTemplate;
use knot_server_http::http::{causality::WithToken, extract::PathParam};
use knot_server_rules::templates::outgoing;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use super::applied_with;
use crate::api::endpoint::handlers;

handlers! {
    /// Adds a host to a template's `outgoing`. It applies to running spaces at once.
    ALLOW_OUTGOING => allow { responses((status = 200, body = AppliedTemplate)) }

    /// Removes a host from a template's `outgoing`. Open connections to it end.
    DENY_OUTGOING => deny { responses((status = 200, body = AppliedTemplate)) }
}

async fn allow(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, host)): PathParam<(String, String)>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let written = outgoing::set(&app, &caller, &key, &host, true).await?;
    let warnings = outgoing::gaps(&app, written.committed.id).await;
    applied_with(&app, &caller, written, warnings)
}

async fn deny(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, host)): PathParam<(String, String)>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let written = outgoing::set(&app, &caller, &key, &host, false).await?;
    let warnings = outgoing::gaps(&app, written.committed.id).await;
    applied_with(&app, &caller, written, warnings)
}
