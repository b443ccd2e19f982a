//! Variables: values that admins set for all templates.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{SetVariable, Variable, Variables};
use knot_core::model;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::templates::{effects, variables};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::variables::{all, show};

use crate::api::endpoint::handlers;

handlers! {
    /// Lists all variables. Requires admin rights.
    LIST_VARIABLES => list { responses((status = 200, body = Variables)) }

    /// Sets a variable, for all zones or for some. Requires admin rights.
    ///
    /// Running spaces keep the old value until their next start.
    SET_VARIABLE => set { request_body = SetVariable, responses((status = 200, body = Variable)) }

    /// Deletes a variable. Requires admin rights.
    ///
    /// Spaces whose template uses the variable can no longer start.
    DELETE_VARIABLE => delete { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Variables)?;
    let variables = all(&app);
    let token = recent::<model::Variable>(&app.replica, |_| true);
    query.answer(&caller, &Variables { variables }, &token)
}

async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<SetVariable>,
) -> Result<WithToken<Json<Variable>>, Problem> {
    let if_secret = effects::of_secret_variable(&app, &name);
    let committed = variables::set(&app, &caller, name, wanted).await?;
    let variable = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    let mut effects = effects::of_variable(&app, &variable.name).await;
    effects.extend(if_secret.filter(|_| variable.secret.is_some()));
    Ok(caller
        .answer(Json(Variable { effects, ..show(&app, &variable) }), &document_token(&variable)))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let variable = variables::delete(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(variable.into())))
}
