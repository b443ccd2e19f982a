//! Accounts that an admin creates for users of an identity provider, or links to them.

use axum::{Json, extract::State, http::StatusCode};
use knot_api::{AddProviderUser, LinkProviderUser, User};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
};
use knot_server_rules::accounts::provider_links;
use knot_server_state::{access::Caller, app::App, problem::Problem};
use knot_server_views::users::to_api;

use crate::api::endpoint::handlers;
use crate::api::users::respond;

handlers! {
    /// Creates the account of a provider's user. Requires all permissions.
    ///
    /// This is necessary if a first sign-in creates no accounts. It also gives a new account to a user
    /// whose old one was deleted.
    CREATE_PROVIDER_USER => add {
        request_body = AddProviderUser,
        responses((status = 201, body = User)),
    }

    /// Links an existing account to a provider's user. Requires all permissions.
    ///
    /// The provider then signs the user in to this account, and manages it over SCIM. The account keeps its
    /// spaces, roles and credentials. It leaves the groups of its previous provider, if that still exists.
    LINK_USER => link { request_body = LinkProviderUser, responses((status = 200, body = User)) }

    /// Takes an account from its provider. Requires all permissions.
    ///
    /// The provider no longer signs the user in or manages the account, and the user leaves its groups.
    UNLINK_USER => unlink { responses((status = 200, body = User)) }
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam(provider): PathParam,
    Body(wanted): Body<AddProviderUser>,
) -> Result<WithToken<(StatusCode, Json<User>)>, Problem> {
    let user = provider_links::create(&app, &caller, &provider, wanted).await?;
    Ok(caller.answer((StatusCode::CREATED, Json(to_api(&app, &user))), &document_token(&user)))
}

async fn link(
    State(app): State<App>,
    caller: Caller,
    PathParam((provider, user)): PathParam<(String, String)>,
    Body(wanted): Body<LinkProviderUser>,
) -> Result<WithToken<Json<User>>, Problem> {
    let linked = provider_links::link(&app, &caller, &provider, &user, wanted).await?;
    respond(&app, &caller, &linked)
}

async fn unlink(
    State(app): State<App>,
    caller: Caller,
    PathParam((provider, user)): PathParam<(String, String)>,
) -> Result<WithToken<Json<User>>, Problem> {
    let unlinked = provider_links::unlink(&app, &caller, &provider, &user).await?;
    respond(&app, &caller, &unlinked)
}
