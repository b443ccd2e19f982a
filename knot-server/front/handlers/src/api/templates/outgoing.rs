//! Single hosts that the spaces of a template may connect to.

use axum::{Json, extract::State};
use knot_api::AppliedTemplate;
use knot_server_http::http::{causality::WithToken, extract::PathParam};
use knot_server_rules::templates::outgoing;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use super::applied;

/// Adds a host to a template's `outgoing`. It applies to running spaces at once.
#[utoipa::path(
    put, path = "/templates/{template}/outgoing/{host}", tag = "templates",
    responses((status = 200, body = AppliedTemplate)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("host" = String, Path, description = "An entry such as `git.example:443`.")
    )
)]
pub(crate) async fn allow(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, host)): PathParam<(String, String)>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, outgoing::set(&app, &caller, &key, &host, true).await?)
}

/// Removes a host from a template's `outgoing`. Open connections to it end.
#[utoipa::path(
    delete, path = "/templates/{template}/outgoing/{host}", tag = "templates",
    responses((status = 200, body = AppliedTemplate)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("host" = String, Path, description = "The entry.")
    )
)]
pub(crate) async fn deny(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, host)): PathParam<(String, String)>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, outgoing::set(&app, &caller, &key, &host, false).await?)
}
