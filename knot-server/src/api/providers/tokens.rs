//! The tokens with which identity providers manage accounts.

use axum::{Json, extract::State, http::StatusCode};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_api::{AddScimToken, AddedScimToken};
use knot_core::model::Provider;

use crate::{
    access::Caller,
    accounts::providers::{check_change, find},
    app::App,
    http::{body::Body, causality::WithToken, extract::PathParam},
    names,
    problem::{Code, Problem},
    scim,
};

/// Maximum number of tokens of a provider: enough to replace one.
const MAX_TOKENS: usize = 10;

/// Creates a token with which an identity provider manages accounts over SCIM. Requires all
/// permissions.
#[utoipa::path(
    post, path = "/providers/{provider}/tokens", tag = "providers", request_body = AddScimToken,
    responses((status = 201, body = AddedScimToken)),
    params(("provider" = String, Path, description = "The provider's name."))
)]
pub(in crate::api) async fn add(
    State(app): State<App>,
    caller: Caller,
    PathParam(provider): PathParam,
    Body(AddScimToken { label }): Body<AddScimToken>,
) -> Result<WithToken<(StatusCode, Json<AddedScimToken>)>, Problem> {
    check_change(&caller)?;
    let provider = find(&app, &provider)?;
    let invalid = |detail| Err(Problem::new(Code::InvalidValue, detail).of_field("label"));
    names::check_label(&label)?;
    if provider.scim_tokens.values().any(|taken| *taken == label) {
        return invalid(format!("another token has the label {label}: choose another one"));
    }
    if provider.scim_tokens.len() >= MAX_TOKENS {
        return invalid(format!("there are {MAX_TOKENS} tokens: delete one first"));
    }
    let random: [u8; 32] = rand::random();
    let secret = format!("{}{}", scim::TOKEN_PREFIX, BASE64_URL_SAFE_NO_PAD.encode(random));
    let hash = scim::token_hash(&secret);
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        edit.put(Provider::scim_tokens, &hash, label);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "SCIM token created");
    // The provider's first request may reach another server.
    app.cluster.spread(&committed.token()).await;
    let added = AddedScimToken { secret, scim_url: format!("{}{}", app.address(), scim::PATH) };
    Ok(caller.answer((StatusCode::CREATED, Json(added)), &committed.token()))
}

/// Deletes a token of an identity provider. Requires all permissions.
#[utoipa::path(
    delete, path = "/providers/{provider}/tokens/{label}", tag = "providers",
    responses((status = 204)),
    params(
        ("provider" = String, Path, description = "The provider's name."),
        ("label" = String, Path, description = "The token's label."),
    )
)]
pub(in crate::api) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam((provider, label)): PathParam<(String, String)>,
) -> Result<WithToken<StatusCode>, Problem> {
    check_change(&caller)?;
    let provider = find(&app, &provider)?;
    let tokens = provider.scim_tokens.iter().filter(|(_, named)| **named == label);
    let hashes: Vec<_> = tokens.map(|(hash, _)| hash.clone()).collect();
    if hashes.is_empty() {
        return Err(Problem::not_found("token", &label));
    }
    let edit = app.replica.edit(provider.id(), caller.author(), move |edit| {
        hashes.iter().for_each(|hash| edit.remove_entry(Provider::scim_tokens, hash));
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(provider = %committed.id, user = %caller.user, "SCIM token deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}
