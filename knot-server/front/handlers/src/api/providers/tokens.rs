//! The tokens with which identity providers manage accounts.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{AddScimToken, AddedScimToken};
use knot_server_http::http::{body::Body, causality::WithToken, extract::PathParam};
use knot_server_monitoring::activity::notes::note_name;
use knot_server_rules::accounts::providers::{self, SCIM_PATH};
use knot_server_state::{access::Caller, app::App, problem::Problem};

use crate::api::endpoint::handlers;

handlers! {
    /// Creates a token with which an identity provider manages accounts over SCIM. Requires all
    /// permissions.
    CREATE_SCIM_TOKEN => add {
        request_body = AddScimToken,
        responses((status = 201, body = AddedScimToken)),
    }

    /// Deletes a token of an identity provider. Requires all permissions.
    DELETE_SCIM_TOKEN => delete { responses((status = 204)) }
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam(provider): PathParam,
    Body(AddScimToken { label }): Body<AddScimToken>,
) -> Result<WithToken<(StatusCode, Json<AddedScimToken>)>, Problem> {
    let (secret, committed) = providers::add_token(&app, &caller, &provider, label.clone()).await?;
    note_name("label", &label);
    let added = AddedScimToken { secret, scim_url: format!("{}{}", app.address(), SCIM_PATH) };
    Ok(caller.answer((StatusCode::CREATED, Json(added)), &committed.token()))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam((provider, label)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let committed = providers::delete_token(&app, &caller, &provider, &label).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}
