//! SSH certificate authorities. A certificate signs in the user whose name it contains.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddAuthority, SshKey, SshKeys};
use knot_core::{
    model::{Authority, Restriction},
    replica::CausalityToken,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, recent, tombstone_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_monitoring::activity::notes::note_name;
use knot_server_rules::accounts::keys::{add_authority, check_authorities, remove_authority};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
};
use knot_server_views::keys::{show, to_api};

use super::keys;
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the SSH certificate authorities. Requires the permission `users`.
    LIST_AUTHORITIES => list { responses((status = 200, body = SshKeys)) }

    /// Adds an SSH certificate authority. Requires all permissions.
    ///
    /// Its certificates sign in every user whose name they contain as a principal. If the authority
    /// already exists, its label changes. If the text has several keys, the request adds all, and returns
    /// the last one.
    ADD_AUTHORITY => add { request_body = AddAuthority, responses((status = 201, body = SshKey)) }

    /// Removes an SSH certificate authority, and closes the connections that were made with its
    /// certificates. Requires all permissions.
    REMOVE_AUTHORITY => remove { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let authorities = app.replica.list::<Authority>();
    let keys = authorities
        .iter()
        .filter_map(|authority| to_api(&authority.line, &Restriction::default()))
        .collect();
    query.answer(&caller, &SshKeys { keys }, &recent::<Authority>(&app.replica, |_| true))
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(AddAuthority { key }): Body<AddAuthority>,
) -> Result<WithToken<(StatusCode, Json<SshKey>)>, Problem> {
    check_authorities(&caller)?;
    let (mut last, mut token) = (None, CausalityToken::new());
    for mut key in keys::parse(&key)? {
        // Lines of `authorized_keys` mark authorities. Here, every key is one.
        key.authority = false;
        token.extend(&add_authority(&app, &caller, key.line(), &key.fingerprint()).await?.token());
        note_name("key", &key.fingerprint());
        last = Some(show(&key, &Restriction::default()));
    }
    Ok(caller.answer((StatusCode::CREATED, Json(last.ok_or_else(Problem::internal)?)), &token))
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    check_authorities(&caller)?;
    let authorities = app.replica.list::<Authority>();
    let lines = authorities.iter().map(|authority| authority.line.as_str());
    let fingerprint = keys::find(lines, &key)?.fingerprint();
    note_name("key", &fingerprint);
    let id = remove_authority(&app, &caller, &fingerprint).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}
