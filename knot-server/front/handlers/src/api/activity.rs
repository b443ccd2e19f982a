//! The activity log: writing it for every request, and reading it.

mod record;

use axum::{Json, extract::State};
use knot_api::Activity;
use knot_core::replica::CausalityToken;
use knot_server_http::http::{causality::WithToken, extract::QueryParams};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::activity::{Query, read};

use crate::api::endpoint::handlers;

pub use record::record;

handlers! {
    /// Lists the activity log, newest entries first. Requires the permission `activity`.
    ///
    /// Every server has the entries of all servers that it can reach. To follow the log, repeat the
    /// request with `after`, until it returns no entries and the same `latest`.
    LIST_ACTIVITY => list {
        responses((status = 200, body = Activity)),
        params(
            (
                "user" = Option<String>, Query,
                description = "Only requests of this user: a name or id."
            ),
            (
                "object" = Option<String>, Query,
                description = "Only requests that concern this object: a name or id."
            ),
            (
                "action" = Option<String>, Query,
                description = "Only this action, such as `start-space`."
            ),
            (
                "server" = Option<String>, Query,
                description = "Only requests through this server: a name or id."
            ),
            ("refused" = Option<bool>, Query, description = "Only refused requests."),
            ("before" = Option<String>, Query, description = "`older` of the previous page."),
            (
                "after" = Option<String>, Query,
                description = "`latest` of an earlier response: returns what has arrived since."
            ),
            (
                "limit" = Option<usize>, Query,
                description = "Maximum number of entries: 50 by default, up to 500, or 50 with \
                               `fields`."
            ),
            ("fields" = Option<bool>, Query, description = "Whether to include changed fields.")
        ),
    }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    QueryParams(query): QueryParams<Query>,
) -> Result<WithToken<Json<Activity>>, Problem> {
    let activity = read(&app, &caller, query).await?;
    Ok(caller.answer(Json(activity), &CausalityToken::new()))
}
