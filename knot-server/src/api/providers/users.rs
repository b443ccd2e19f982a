//! Accounts that an admin creates for users of an identity provider.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{AddProviderUser, User};
use knot_core::model;

use crate::{
    access::Caller,
    accounts::{
        provider_accounts::{self, MAX_TEXT_LEN},
        providers::{check_change, find},
        users::check_new_name,
    },
    api::users::to_api,
    app::App,
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::PathParam,
    },
    problem::{Code, Problem},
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
    Body(AddProviderUser { external_id, name }): Body<AddProviderUser>,
) -> Result<WithToken<(StatusCode, Json<User>)>, Problem> {
    check_change(&caller)?;
    let provider = find(&app, &provider)?;
    if external_id.is_empty() || external_id.len() > MAX_TEXT_LEN {
        let detail = "invalid id: enter the one that the provider has for the user";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("external_id"));
    }
    let _guard = app.names.lock().await;
    let known = provider_accounts::find::<model::User>(&app.replica, provider.id(), &external_id);
    if let Some(user) = known {
        let detail = format!("this user already has an account: {}", user.name);
        return Err(Problem::new(Code::NameTaken, detail).of_field("external_id"));
    }
    check_new_name(&app, &name, None)?;
    let author = caller.author();
    let created =
        provider_accounts::create(&app, &provider, &external_id, name, author, |_| ()).await?;
    tracing::info!(user = %created.id, by = %caller.user, "account of a provider's user created");
    let user = app.replica.get(created.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer((StatusCode::CREATED, Json(to_api(&app, &user))), &document_token(&user)))
}
