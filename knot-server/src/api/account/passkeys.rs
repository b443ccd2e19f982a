//! The caller's passkeys.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use knot_api::{AddPasskey, PasskeyOptions};
use knot_core::{
    clock::Timestamp,
    model::{Passkey, User},
    replica::{CausalityToken, Doc, EditError},
};

use crate::{
    access::{Caller, lookup::own_account},
    accounts::{
        passkeys, restriction, sealed_cookie::SealedCookie, second_factor::check_may_set_up, users,
    },
    app::App,
    http::{body::Body, causality::WithToken, extract::PathParam},
    names,
    problem::{Code, Problem},
};

const COOKIE: SealedCookie<'_> =
    SealedCookie { name: "new_passkey", lifetime: Duration::from_secs(5 * 60) };
/// Maximum number of passkeys of a user.
const MAX_PASSKEYS: usize = 20;

/// Begins to add a passkey to the caller's account.
///
/// A passkey counts as two factors. So if it gives the caller administrative permissions, the current
/// session must have begun with a second factor, or with a link from an admin.
#[utoipa::path(
    get, path = "/me/passkeys/options", tag = "account",
    responses((status = 200, body = PasskeyOptions))
)]
pub(in crate::api) async fn begin(
    State(app): State<App>,
    caller: Caller,
) -> Result<WithToken<Response>, Problem> {
    let user = check(&app, &caller)?;
    let (options, state) = passkeys::begin_adding(&app, &user)?;
    let cookie = COOKIE.store(&app, &state)?;
    let response = ([(header::SET_COOKIE, cookie)], Json(PasskeyOptions { options }));
    Ok(caller.answer(response.into_response(), &CausalityToken::new()))
}

fn check(app: &App, caller: &Caller) -> Result<Doc<User>, Problem> {
    let user = own_account(app, caller)?;
    if !caller.is_browser() {
        let detail = "an API token cannot add a passkey: use the page Account";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    check_may_set_up(caller, &user)?;
    if user.valid_passkeys().count() < MAX_PASSKEYS {
        return Ok(user);
    }
    let detail = format!("you have {MAX_PASSKEYS} passkeys: remove one first");
    Err(Problem::new(Code::InvalidValue, detail))
}

/// Adds a passkey to the caller's account, with the answer of the caller's authenticator.
#[utoipa::path(
    post, path = "/me/passkeys", tag = "account", request_body = AddPasskey,
    responses((status = 201, body = knot_api::Passkey))
)]
pub(in crate::api) async fn add(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(AddPasskey { label, answer, restriction }): Body<AddPasskey>,
) -> Result<WithToken<(StatusCode, Json<knot_api::Passkey>)>, Problem> {
    let user = check(&app, &caller)?;
    names::check_label(&label)?;
    let restriction =
        restriction::of_new_key(&app, &caller, &user, restriction, "add this passkey")?;
    let state = COOKIE.read(&app, &headers).ok_or_else(|| {
        let detail = "this took too long, or did not begin in this browser: try again";
        Problem::new(Code::InvalidValue, detail)
    })?;
    let added = passkeys::finish_adding(&app, &user, &state, answer)?;
    let (basis, created) = (user.basis(), Timestamp::now());
    let passkey = Passkey { basis, created, credential: added.credential, label, restriction };
    let shown = show(&added.id, &passkey);
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        users::check_basis(edit, basis)?;
        edit.put(User::passkeys, &added.id, passkey);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(user = %user.id(), "passkey added");
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &committed.token()))
}

/// Removes a passkey of the caller. If it has scopes or an expiry, the sessions that began with it
/// end too.
#[utoipa::path(
    delete, path = "/me/passkeys/{id}", tag = "account", responses((status = 204)),
    params(("id" = String, Path, description = "The passkey's id."))
)]
pub(in crate::api) async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(id): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    // Otherwise a stolen password could remove the passkey, and then set up another second factor.
    check_may_set_up(&caller, &user)?;
    remove_of(&app, &caller, &user, id).await
}

/// Removes a passkey of a user.
pub(in crate::api) async fn remove_of(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    id: String,
) -> Result<WithToken<StatusCode>, Problem> {
    if !user.passkeys.contains_key(&id) {
        return Err(Problem::not_found("passkey", &id));
    }
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        edit.remove_entry(User::passkeys, &id);
        Ok::<_, EditError>(())
    });
    let committed = edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "passkey removed");
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

/// Returns a user's passkeys as the API shows them, oldest first.
pub(in crate::api) fn of(user: &User) -> Vec<knot_api::Passkey> {
    let mut passkeys: Vec<_> = user.valid_passkeys().collect();
    passkeys.sort_by_key(|(id, passkey)| (passkey.created, *id));
    passkeys.into_iter().map(|(id, passkey)| show(id, passkey)).collect()
}

fn show(id: &str, Passkey { label, created, restriction, .. }: &Passkey) -> knot_api::Passkey {
    knot_api::Passkey {
        id: id.to_owned(),
        label: label.clone(),
        created: created.to_string(),
        scopes: restriction::scopes(restriction),
        expires: restriction.expires.map(|at| at.to_string()),
        expired: restriction.has_expired(Timestamp::now()),
    }
}
