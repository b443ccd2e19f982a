//! The write policy: how many servers should hold a write before its response.

use axum::{Json, extract::State};
use knot_api::WritePolicy;
use knot_core::{model, replica::CausalityToken};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
};
use knot_server_rules::cluster::write_policy;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use crate::api::endpoint::handlers;

handlers! {
    /// Returns how many servers should hold a write before its response. Requires the permission
    /// `servers`.
    GET_WRITE_POLICY => get { responses((status = 200, body = WritePolicy)) }

    /// Sets how many servers should hold a write before its response. Requires the permission `servers`.
    ///
    /// Responses then have the header `knot-copies`, with the number of servers that hold the write.
    SET_WRITE_POLICY => set {
        request_body = WritePolicy,
        responses((status = 200, body = WritePolicy)),
    }
}

type Answer = Result<WithToken<Json<WritePolicy>>, Problem>;

async fn get(State(app): State<App>, caller: Caller) -> Answer {
    answer(&app, &caller)
}

async fn set(State(app): State<App>, caller: Caller, Body(policy): Body<WritePolicy>) -> Answer {
    write_policy::set(&app, &caller, policy).await?;
    answer(&app, &caller)
}

fn answer(app: &App, caller: &Caller) -> Answer {
    let policy = write_policy::get(app, caller)?;
    let stored = app.replica.get(model::WritePolicy::id());
    Ok(caller
        .answer(Json(policy), &stored.as_ref().map_or_else(CausalityToken::new, document_token)))
}
