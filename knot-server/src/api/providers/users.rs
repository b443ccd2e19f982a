//! Accounts that an admin creates for users of an identity provider.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{AddProviderUser, User};

use crate::{
    access::Caller,
    accounts::providers,
    api::users::to_api,
    app::App,
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::PathParam,
    },
    problem::Problem,
};

/// Creates the account of a provider's user. Requires all permissions.
///
/// This is necessary if a first sign-in creates no accounts. It also gives a new account to a user
/// whose old one was deleted.
#[utoipa::path(
    post, path = "/providers/{provider}/users", tag = "providers", request_body = AddProviderUser,
    responses((status = 201, body = User)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(in crate::api) async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam(provider): PathParam,
    Body(wanted): Body<AddProviderUser>,
) -> Result<WithToken<(StatusCode, Json<User>)>, Problem> {
    let user = providers::add_user(&app, &caller, &provider, wanted).await?;
    Ok(caller.answer((StatusCode::CREATED, Json(to_api(&app, &user))), &document_token(&user)))
}
