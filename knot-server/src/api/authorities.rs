//! SSH certificate authorities. A certificate signs in the user whose name it contains.
//!
//! So an authority can become every user, and only those who may do everything can change the list.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddAuthority, SshKey, SshKeys};
use knot_core::model::{Authority, Restriction};

use super::keys;
use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    auth::roles::Permissions,
    http::{
        body::Body,
        causality::{WithToken, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::Problem,
};

/// Lists the SSH certificate authorities. Requires the permission `users`.
#[utoipa::path(
    get, path = "/authorities", tag = "keys", responses((status = 200, body = SshKeys))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Users)?;
    let authorities = app.replica.list::<Authority>();
    let keys = authorities
        .iter()
        .filter_map(|authority| keys::to_api(&authority.line, &Restriction::default()))
        .collect();
    query.answer(&caller, &SshKeys { keys }, &recent::<Authority>(&app.replica, |_| true))
}

/// Adds an SSH certificate authority. Requires all permissions.
///
/// Its certificates sign in every user whose name they contain as a principal. If the authority
/// already exists, its label changes.
#[utoipa::path(
    post, path = "/authorities", tag = "keys", request_body = AddAuthority,
    responses((status = 201, body = SshKey))
)]
pub(super) async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(AddAuthority { key }): Body<AddAuthority>,
) -> Result<WithToken<(StatusCode, Json<SshKey>)>, Problem> {
    check_change(&caller)?;
    let mut key = keys::parse(&key)?;
    // Lines of `authorized_keys` mark authorities. Here, every key is one.
    key.authority = false;
    let (line, shown) = (key.line(), keys::show(&key, &Restriction::default()));
    let id = names::natural_id(&app.replica, |incarnation| {
        Authority::id_of(&shown.fingerprint, incarnation)
    });
    let put = app.replica.put::<Authority, _>(id, caller.author(), move |authority| {
        authority.set(Authority::line, line);
        Ok(())
    });
    let committed = put.await?;
    tracing::info!(authority = %committed.id, user = %caller.user, "SSH authority added");
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &committed.token()))
}

/// Removes an SSH certificate authority, and closes the connections that were made with its
/// certificates. Requires all permissions.
#[utoipa::path(
    delete, path = "/authorities/{fingerprint}", tag = "keys", responses((status = 204)),
    params(("fingerprint" = String, Path, description = "The key's fingerprint, or its label."))
)]
pub(super) async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    check_change(&caller)?;
    let authorities = app.replica.list::<Authority>();
    let lines = authorities.iter().map(|authority| authority.line.as_str());
    let fingerprint = keys::find(lines, &key)?.fingerprint();
    let id =
        names::natural_id(&app.replica, |incarnation| Authority::id_of(&fingerprint, incarnation));
    app.replica.delete(id, caller.author()).await?;
    tracing::info!(authority = %id, user = %caller.user, "SSH authority removed");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(id.into())))
}

fn check_change(caller: &Caller) -> Result<(), Problem> {
    permissions::check(caller, Action::Users)?;
    permissions::check_all(caller, Permissions::all(), "change the SSH certificate authorities")
}
