//! The secrets of users, the deploy keys of templates, and the consent that a space may use secrets.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddSecret, EditSecret, Secret, Secrets, SpaceConsent};
use knot_core::{
    model::{self, Space},
    names::Purpose,
    replica::Doc,
};
use knot_reconciler::secrets::Holder;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::secrets::{self, Vault, consent};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{find_template_of, own_account},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::secrets::token;

type SecretResult = Result<WithToken<(StatusCode, Json<Secret>)>, Problem>;
type ConsentResult = Result<WithToken<Json<SpaceConsent>>, Problem>;

/// Lists the caller's secrets, without their values.
#[utoipa::path(get, path = "/me/secrets", tag = "secrets", responses((status = 200, body = Secrets)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let holder = Holder::User(own_account(&app, &caller)?.id());
    query.answer(&caller, &Secrets { secrets: secrets::list(&app, holder) }, &token(&app, holder))
}

/// Adds a secret of the caller.
///
/// Spaces get a variable at their next start.
#[utoipa::path(
    post, path = "/me/secrets", tag = "secrets", request_body = AddSecret,
    responses((status = 201, body = Secret))
)]
pub(super) async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<AddSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, None)?.add(wanted).await?;
    respond(&app, &caller, StatusCode::CREATED, &secret)
}

/// Changes a secret of the caller.
#[utoipa::path(
    patch, path = "/me/secrets/{secret}", tag = "secrets", request_body = EditSecret,
    responses((status = 200, body = Secret)),
    params(("secret" = String, Path, description = "The secret's name or id."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, None)?.edit(&key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &secret)
}

/// Deletes a secret of the caller. Each server stops using it as soon as it learns of that.
#[utoipa::path(
    delete, path = "/me/secrets/{secret}", tag = "secrets", responses((status = 204)),
    params(("secret" = String, Path, description = "The secret's name or id."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let id = Vault::open(&app, &caller, None)?.delete(&key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}

/// Lists the deploy keys of a template, without their values.
#[utoipa::path(
    get, path = "/templates/{template}/secrets", tag = "secrets",
    responses((status = 200, body = Secrets)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(super) async fn list_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam(template): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let holder =
        Holder::Template(find_template_of(&app, &caller, &template, Purpose::Reading)?.id());
    query.answer(&caller, &Secrets { secrets: secrets::list(&app, holder) }, &token(&app, holder))
}

/// Adds a deploy key: a secret that all users of a template can use.
#[utoipa::path(
    post, path = "/templates/{template}/secrets", tag = "secrets", request_body = AddSecret,
    responses((status = 201, body = Secret)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(super) async fn add_to_template(
    State(app): State<App>,
    caller: Caller,
    PathParam(template): PathParam,
    Body(wanted): Body<AddSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, Some(&template))?.add(wanted).await?;
    respond(&app, &caller, StatusCode::CREATED, &secret)
}

/// Changes a deploy key of a template.
#[utoipa::path(
    patch, path = "/templates/{template}/secrets/{secret}", tag = "secrets",
    request_body = EditSecret, responses((status = 200, body = Secret)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("secret" = String, Path, description = "The secret's name or id."),
    )
)]
pub(super) async fn edit_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam((template, key)): PathParam<(String, String)>,
    Body(wanted): Body<EditSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, Some(&template))?.edit(&key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &secret)
}

/// Deletes a deploy key of a template.
#[utoipa::path(
    delete, path = "/templates/{template}/secrets/{secret}", tag = "secrets",
    responses((status = 204)),
    params(
        ("template" = String, Path, description = "The template's name or id."),
        ("secret" = String, Path, description = "The secret's name or id."),
    )
)]
pub(super) async fn delete_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam((template, key)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let id = Vault::open(&app, &caller, Some(&template))?.delete(&key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}

/// Returns whether a space may use its owner's secrets.
#[utoipa::path(
    get, path = "/spaces/{space}/consent", tag = "secrets",
    responses((status = 200, body = SpaceConsent)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn get_consent(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> ConsentResult {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    Ok(respond_with_consent(&app, &caller, &space))
}

/// Lets a space of the caller use the caller's secrets.
///
/// All programs in the space, and all users who can enter it, can then use them. A further share or a
/// transfer ends the consent. The space gets variables at its next start.
#[utoipa::path(
    put, path = "/spaces/{space}/consent", tag = "secrets",
    responses((status = 200, body = SpaceConsent)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn give_consent(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> ConsentResult {
    let space = consent::give(&app, &caller, &key).await?;
    Ok(respond_with_consent(&app, &caller, &space))
}

/// Stops a space from using its owner's secrets. A running space keeps its variables until it stops.
#[utoipa::path(
    delete, path = "/spaces/{space}/consent", tag = "secrets",
    responses((status = 200, body = SpaceConsent)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn withdraw_consent(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> ConsentResult {
    let space = consent::withdraw(&app, &caller, &key).await?;
    Ok(respond_with_consent(&app, &caller, &space))
}

fn respond(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    secret: &Doc<model::Secret>,
) -> SecretResult {
    let shown = secrets::show(app, secret).ok_or_else(Problem::internal)?;
    Ok(caller.answer((status, Json(shown)), &document_token(secret)))
}

fn respond_with_consent(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
) -> WithToken<Json<SpaceConsent>> {
    caller.answer(Json(consent::show(app, caller, space)), &document_token(space))
}
