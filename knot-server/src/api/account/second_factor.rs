//! Setting up and removing the caller's second factor.
//!
//! The client creates the secret of the authenticator app, so that any server can complete the setup.

use std::net::IpAddr;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
};
use knot_api::{ConfirmSecondFactor, RecoveryCodes, SetUpSecondFactor};
use knot_core::{
    model::User,
    replica::{Committed, Doc, EditError},
    secrets::Sealed,
};

use crate::{
    access::{Caller, Rights, lookup::own_account, permissions},
    accounts::{
        second_factor::{self, check_may_set_up},
        sign_in::{admit, attempt, client},
        users,
    },
    app::{App, seal::seal_if_changed},
    auth::{Authenticator, Credential, Factors, recovery_code_hash, recovery_codes},
    http::{body::Body, causality::WithToken, extract::ClientAddress, session::with_session},
    problem::{Code, Problem},
};

/// Sets up an authenticator app as the caller's second factor.
///
/// From then on, signing in requires a code. A browser gets a new session, which counts as one with a
/// second factor. If that gives the caller administrative permissions, the current session must have
/// begun with a link from an admin: otherwise, a stolen password would suffice.
#[utoipa::path(
    put, path = "/me/second-factor", tag = "account", request_body = SetUpSecondFactor,
    responses((status = 200, body = RecoveryCodes))
)]
pub(in crate::api) async fn set_up(
    State(app): State<App>,
    caller: Caller,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Body(SetUpSecondFactor { secret, code }): Body<SetUpSecondFactor>,
) -> Result<Response, Problem> {
    let user = own_account(&app, &caller)?;
    if user.totp_secret().is_some() {
        return Err(Problem::new(
            Code::InvalidValue,
            "you have an authenticator app: remove it first",
        ));
    }
    check_may_set_up(&caller, &user)?;
    // With the password, the app begins sessions that no scope limits.
    let rights =
        Rights::of(&app.replica, &user).permissions(caller.credential.has_second_factor(&user));
    permissions::check_all(&caller, rights, "set up an authenticator app")?;
    let authenticator = Authenticator::parse(&secret).ok_or_else(|| {
        let detail = "invalid secret: expected 20 bytes in Base32";
        Problem::new(Code::InvalidValue, detail).of_field("secret")
    })?;
    let accepted = second_factor::accept_from(&app, user.id(), &authenticator, &code).await;
    accepted.map_err(|error| error.into_problem(Code::InvalidValue))?;
    let location = second_factor::secret_location(user.id());
    let sealed = seal_if_changed(&app, location, &authenticator.secret(), None)?;
    let (codes, committed) = write(&app, &caller, &user, sealed).await?;
    tracing::info!(user = %user.id(), ?address, "second factor set up");
    // A new session would not have the passkey's restriction.
    let is_restricted = matches!(
        caller.credential,
        Credential::Session { factors: Factors::RestrictedPasskey(_), .. }
    );
    if is_restricted || !super::is_browser(&caller) {
        return Ok(caller.answer(Json(codes), &committed.token()).into_response());
    }
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    with_session(&app, &user, Factors::Two, client("code", address, &headers), Json(codes)).await
}

/// Removes the caller's second factor. Roles that require one then count only in sessions that began
/// with it, and in their API tokens and SSH keys.
#[utoipa::path(
    post, path = "/me/second-factor/remove", tag = "account", request_body = ConfirmSecondFactor,
    responses((status = 204))
)]
pub(in crate::api) async fn remove(
    State(app): State<App>,
    caller: Caller,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor>,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    confirm(&app, &user, &code, address, &headers).await?;
    let edit = app.replica.edit(user.id(), caller.author(), |edit| {
        User::remove_second_factor(edit);
        Ok(())
    });
    let committed: Committed<User> = edit.await?;
    tracing::info!(user = %user.id(), ?address, "second factor removed");
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

/// Replaces the caller's recovery codes.
#[utoipa::path(
    post, path = "/me/second-factor/recovery-codes", tag = "account",
    request_body = ConfirmSecondFactor, responses((status = 200, body = RecoveryCodes))
)]
pub(in crate::api) async fn renew_codes(
    State(app): State<App>,
    caller: Caller,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Body(ConfirmSecondFactor { code }): Body<ConfirmSecondFactor>,
) -> Result<WithToken<Json<RecoveryCodes>>, Problem> {
    let user = own_account(&app, &caller)?;
    let secret = confirm(&app, &user, &code, address, &headers).await?;
    let (codes, committed) = write(&app, &caller, &user, secret).await?;
    tracing::info!(user = %user.id(), ?address, "recovery codes replaced");
    Ok(caller.answer(Json(codes), &committed.token()))
}

/// Checks a code of the caller, and returns the secret of the caller's authenticator app.
async fn confirm(
    app: &App,
    user: &Doc<User>,
    code: &str,
    address: Option<IpAddr>,
    headers: &HeaderMap,
) -> Result<Sealed, Problem> {
    let secret = user.totp_secret().cloned().ok_or_else(|| {
        Problem::new(Code::InvalidValue, "you have no second factor: set one up first")
    })?;
    // Nobody can guess a code with a stolen session or token.
    let attempt = attempt(app, user, address, headers);
    admit(app, &attempt)?;
    let accepted = second_factor::accept(app, user, code).await;
    // Not `invalid_credentials`: clients would take it for the end of their session.
    let accepted = accepted.map_err(|error| error.into_problem(Code::InvalidValue));
    if !accepted.as_ref().is_err_and(|problem| problem.code == Code::InvalidValue) {
        app.limiter.forgive(&attempt);
    }
    accepted.map(|_| secret)
}

/// Stores the secret of an authenticator app together with new recovery codes, and returns these.
async fn write(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    secret: Sealed,
) -> Result<(RecoveryCodes, Committed<User>), EditError> {
    let recovery_codes = recovery_codes();
    let hashes: Vec<_> = recovery_codes.iter().map(|code| recovery_code_hash(code)).collect();
    let basis = user.basis();
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        users::check_basis(edit, basis)?;
        User::remove_second_factor(edit);
        edit.put(User::totp, &basis, secret);
        hashes.iter().for_each(|hash| edit.put(User::recovery_codes, hash, basis));
        Ok(())
    });
    Ok((RecoveryCodes { recovery_codes }, edit.await?))
}
