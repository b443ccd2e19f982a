//! The host policy: what templates may ask of the machines that run containers.

use axum::{Json, extract::State};
use knot_api::HostPolicy;
use knot_core::{model, replica::CausalityToken};
use knot_server_http::http::{
    causality::{WithToken, document_token},
    extract::PathParam,
};
use knot_server_rules::templates::policy;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};

use crate::api::endpoint::handlers;

handlers! {
    /// Returns what templates may ask of the machines that run containers. Requires the permission
    /// `host-policy`.
    GET_HOST_POLICY => get { responses((status = 200, body = HostPolicy)) }

    /// Allows templates to ask for something. Requires the permission `host-policy`.
    ///
    /// Spaces get it from their next start.
    ALLOW_HOST_ACCESS => allow { responses((status = 200, body = HostPolicy)) }

    /// No longer allows templates to ask for something. Requires the permission `host-policy`.
    ///
    /// Running spaces keep it until they stop. Then, spaces whose template asks for it can no longer
    /// start.
    DENY_HOST_ACCESS => deny { responses((status = 200, body = HostPolicy)) }
}

async fn get(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Json<HostPolicy>>, Problem> {
    permissions::check(&caller, Action::HostPolicy)?;
    Ok(answer(&app, &caller))
}

async fn allow(
    State(app): State<App>,
    caller: Caller,
    PathParam(element): PathParam,
) -> Result<WithToken<Json<HostPolicy>>, Problem> {
    policy::change(&app, &caller, &element, true).await?;
    Ok(answer(&app, &caller))
}

async fn deny(
    State(app): State<App>,
    caller: Caller,
    PathParam(element): PathParam,
) -> Result<WithToken<Json<HostPolicy>>, Problem> {
    policy::change(&app, &caller, &element, false).await?;
    Ok(answer(&app, &caller))
}

fn answer(app: &App, caller: &Caller) -> WithToken<Json<HostPolicy>> {
    let policy = app.replica.get(model::HostPolicy::id());
    let token = policy.as_ref().map_or_else(CausalityToken::new, document_token);
    let allowed = policy.as_deref().map(policy::elements).unwrap_or_default();
    caller.answer(Json(HostPolicy { allowed }), &token)
}
