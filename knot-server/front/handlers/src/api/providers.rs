//! Identity providers: other systems that sign users in or manage their accounts.

pub(super) mod tokens;
pub(super) mod users;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddProvider, ChangeProvider, Provider, Providers};
use knot_core::{model, replica::Committed};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, recent, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::accounts::providers;
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::providers::{all, show};

type ProviderResult<T = Json<Provider>> = Result<WithToken<T>, Problem>;

/// Lists the identity providers. Requires the permission `users`.
#[utoipa::path(
    get, path = "/providers", tag = "providers", responses((status = 200, body = Providers))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let providers = all(&app);
    query.answer(
        &caller,
        &Providers { providers },
        &recent::<model::Provider>(&app.replica, |_| true),
    )
}

/// Adds an identity provider. Requires all permissions.
#[utoipa::path(
    post, path = "/providers", tag = "providers", request_body = AddProvider,
    responses((status = 201, body = Provider))
)]
pub(super) async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<AddProvider>,
) -> ProviderResult<(StatusCode, Json<Provider>)> {
    let committed = providers::add(&app, &caller, wanted).await?;
    answer(&app, &caller, &committed, |provider| (StatusCode::CREATED, Json(provider)))
}

/// Changes an identity provider. Requires all permissions.
///
/// Its users keep their accounts, also with a new issuer or client id. The name never changes.
#[utoipa::path(
    patch, path = "/providers/{provider}", tag = "providers", request_body = ChangeProvider,
    responses((status = 200, body = Provider)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<ChangeProvider>,
) -> ProviderResult {
    let committed = providers::edit(&app, &caller, &name, wanted).await?;
    answer(&app, &caller, &committed, Json)
}

/// Deletes an identity provider. Requires all permissions.
///
/// Its users stay, with their spaces and other credentials. They can no longer sign in there, until
/// you link their accounts to another provider.
#[utoipa::path(
    delete, path = "/providers/{provider}", tag = "providers", responses((status = 204)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> ProviderResult<StatusCode> {
    let provider = providers::delete(&app, &caller, &name).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(provider.into())))
}

/// Returns the response to a change of a provider.
fn answer<T>(
    app: &App,
    caller: &Caller,
    committed: &Committed<model::Provider>,
    body: impl FnOnce(Provider) -> T,
) -> ProviderResult<T>
where
    T: axum::response::IntoResponse,
{
    let provider = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(body(show(app, &provider)), &committed.token()))
}
