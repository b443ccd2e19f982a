//! The secrets of users, the deploy keys of templates, and the consent that a space may use secrets.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddSecret, EditSecret, Secret, Secrets, SpaceConsent};
use knot_core::{
    model::{self, Space},
    names::Purpose,
    replica::Doc,
};
use knot_facts::secrets::Holder;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_rules::secrets::{self, Vault, consent};
use knot_server_rules::templates::effects::of_new_secret;
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{find_template_of, own_account},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::secrets::token;

use crate::api::endpoint::handlers;

handlers! {
    /// Lists the caller's secrets, without their values.
    LIST_SECRETS => list { responses((status = 200, body = Secrets)) }

    /// Adds a secret of the caller.
    ///
    /// Spaces get a variable at their next start.
    ADD_SECRET => add { request_body = AddSecret, responses((status = 201, body = Secret)) }

    /// Changes a secret of the caller.
    CHANGE_SECRET => edit { request_body = EditSecret, responses((status = 200, body = Secret)) }

    /// Deletes a secret of the caller. Each server stops using it as soon as it learns of that.
    DELETE_SECRET => delete { responses((status = 204)) }

    /// Lists the deploy keys of a template, without their values.
    LIST_DEPLOY_KEYS => list_of_template { responses((status = 200, body = Secrets)) }

    /// Adds a deploy key: a secret that all users of a template can use.
    ADD_DEPLOY_KEY => add_to_template {
        request_body = AddSecret,
        responses((status = 201, body = Secret)),
    }

    /// Changes a deploy key of a template.
    CHANGE_DEPLOY_KEY => edit_of_template {
        request_body = EditSecret,
        responses((status = 200, body = Secret)),
    }

    /// Deletes a deploy key of a template.
    DELETE_DEPLOY_KEY => delete_of_template { responses((status = 204)) }

    /// Returns whether a space may use its owner's secrets.
    GET_CONSENT => get_consent { responses((status = 200, body = SpaceConsent)) }

    /// Lets a space of the caller use the caller's secrets.
    ///
    /// All programs in the space, and all users who can enter it, can then use them. A further share or a
    /// transfer ends the consent. The space gets variables at its next start.
    GIVE_CONSENT => give_consent { responses((status = 200, body = SpaceConsent)) }

    /// Stops a space from using its owner's secrets. A running space keeps its variables until it stops.
    WITHDRAW_CONSENT => withdraw_consent { responses((status = 200, body = SpaceConsent)) }
}

type SecretResult = Result<WithToken<(StatusCode, Json<Secret>)>, Problem>;
type ConsentResult = Result<WithToken<Json<SpaceConsent>>, Problem>;

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let holder = Holder::User(own_account(&app, &caller)?.id());
    query.answer(&caller, &Secrets { secrets: secrets::list(&app, holder) }, &token(&app, holder))
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<AddSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, None)?.add(wanted).await?;
    respond(&app, &caller, StatusCode::CREATED, &secret)
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, None)?.edit(&key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &secret)
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let id = Vault::open(&app, &caller, None)?.delete(&key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}

async fn list_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam(template): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let holder =
        Holder::Template(find_template_of(&app, &caller, &template, Purpose::Reading)?.id());
    query.answer(&caller, &Secrets { secrets: secrets::list(&app, holder) }, &token(&app, holder))
}

async fn add_to_template(
    State(app): State<App>,
    caller: Caller,
    PathParam(template): PathParam,
    Body(wanted): Body<AddSecret>,
) -> SecretResult {
    let vault = Vault::open(&app, &caller, Some(&template))?;
    let template = find_template_of(&app, &caller, &template, Purpose::Writing)?;
    let effects = Vec::from_iter(of_new_secret(&app, &[template]));
    let secret = vault.add(wanted).await?;
    let shown = Secret { effects, ..secrets::show(&app, &secret).ok_or_else(Problem::internal)? };
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &document_token(&secret)))
}

async fn edit_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam((template, key)): PathParam<(String, String)>,
    Body(wanted): Body<EditSecret>,
) -> SecretResult {
    let secret = Vault::open(&app, &caller, Some(&template))?.edit(&key, wanted).await?;
    respond(&app, &caller, StatusCode::OK, &secret)
}

async fn delete_of_template(
    State(app): State<App>,
    caller: Caller,
    PathParam((template, key)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    let id = Vault::open(&app, &caller, Some(&template))?.delete(&key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}

async fn get_consent(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> ConsentResult {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    Ok(respond_with_consent(&app, &caller, &space))
}

async fn give_consent(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> ConsentResult {
    let space = consent::give(&app, &caller, &key).await?;
    Ok(respond_with_consent(&app, &caller, &space))
}

async fn withdraw_consent(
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
