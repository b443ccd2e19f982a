//! Postpones the stop of a space, and shows the work that its deletion would lose.

use std::time::Duration;

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{Postpone, Space, Work};
use knot_core::names::Purpose;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::spaces::postpone;
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::Problem,
};
use knot_server_views::live;
use serde::Deserialize;
use utoipa::IntoParams;

use super::{SpaceResult, respond};
use crate::api::endpoint::handlers;

handlers! {
    /// Postpones the stop that the schedule or the maximum uptime of a running space requires.
    ///
    /// The template's `max_postponement` limits the sum of all postponements.
    POSTPONE_STOP => postpone { request_body = Postpone, responses((status = 200, body = Space)) }

    /// Counts the uncommitted and unpushed work in a space's checkout: as it was recently, or at the stop.
    GET_WORK => work { responses((status = 200, body = Work)), params(WorkQuery) }
}

async fn postpone(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Postpone>,
) -> SpaceResult {
    let by = wanted.seconds.map(|seconds| Duration::from_secs(seconds.into()));
    let committed = postpone::postpone(&app, &caller, &key, by).await?;
    respond(&app, &caller, StatusCode::OK, &committed)
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct WorkQuery {
    /// Count again, which may take 10 s. Set this before you delete the space.
    #[serde(default)]
    fresh: bool,
}

async fn work(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(WorkQuery { fresh }): QueryParams<WorkQuery>,
) -> Result<WithToken<Json<Work>>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    let work = match fresh {
        true => live::fresh_work(&app, &space).await,
        false => live::work(&app, &space).await,
    };
    Ok(caller.answer(Json(work), &document_token(&space)))
}
