//! Identity providers: other systems that sign users in or manage their accounts.

mod tokens;
mod users;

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

use crate::api::endpoint::handlers;

handlers! {
    mod tokens, users;

    /// Lists the identity providers. Requires the permission `users`.
    LIST_PROVIDERS => list { responses((status = 200, body = Providers)) }

    /// Adds an identity provider. Requires all permissions.
    ADD_PROVIDER => add { request_body = AddProvider, responses((status = 201, body = Provider)) }

    /// Changes an identity provider. Requires all permissions.
    ///
    /// Its users keep their accounts, also with a new issuer or client id. The name never changes.
    CHANGE_PROVIDER => edit {
        request_body = ChangeProvider,
        responses((status = 200, body = Provider)),
    }

    /// Deletes an identity provider. Requires all permissions.
    ///
    /// Its users stay, with their spaces and other credentials. They can no longer sign in there, until
    /// you link their accounts to another provider.
    DELETE_PROVIDER => delete { responses((status = 204)) }
}

type ProviderResult<T = Json<Provider>> = Result<WithToken<T>, Problem>;

async fn list(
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

async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<AddProvider>,
) -> ProviderResult<(StatusCode, Json<Provider>)> {
    let committed = providers::add(&app, &caller, wanted).await?;
    answer(&app, &caller, &committed, |provider| (StatusCode::CREATED, Json(provider)))
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<ChangeProvider>,
) -> ProviderResult {
    let committed = providers::edit(&app, &caller, &name, wanted).await?;
    answer(&app, &caller, &committed, Json)
}

async fn delete(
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
