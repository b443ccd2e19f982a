//! Sets up and removes the authenticator app of a user, with its recovery codes.
//!
//! The client creates the secret of the app, so that any server can complete the setup.

use knot_api::RecoveryCodes;
use knot_core::{
    model::User,
    replica::{Committed, Doc, EditError},
    secrets::Sealed,
};
use knot_server_state::{
    access::{Caller, Rights, lookup::own_account, permissions},
    app::{App, seal::seal_if_changed},
    auth::{Authenticator, Credential, Factors, recovery_code_hash, recovery_codes},
    problem::{Code, Problem},
};

use super::{
    attempts::ClientInfo,
    second_factor::{self, check_may_set_up},
    sessions::Proven,
    users,
};

/// Sets up an authenticator app for the caller. For a browser, also returns the proof for a new session
/// that has the second factor.
pub async fn set_up(
    app: &App,
    caller: &Caller,
    client: &ClientInfo,
    secret: &str,
    code: &str,
) -> Result<(RecoveryCodes, Committed<User>, Option<Proven>), Problem> {
    let user = own_account(app, caller)?;
    if user.totp_secret().is_some() {
        return Err(Problem::new(
            Code::InvalidValue,
            "you have an authenticator app: remove it first",
        ));
    }
    check_may_set_up(caller, &user)?;
    // With the password, the app begins sessions that no scope limits.
    let rights =
        Rights::of(&app.replica, &user).permissions(caller.credential.has_second_factor(&user));
    permissions::check_all(caller, rights, "set up an authenticator app")?;
    let authenticator = Authenticator::parse(secret).ok_or_else(|| {
        let detail = "invalid secret: expected 20 bytes in Base32";
        Problem::new(Code::InvalidValue, detail).of_field("secret")
    })?;
    let accepted = second_factor::accept_from(app, user.id(), &authenticator, code).await;
    accepted.map_err(|error| error.into_problem(Code::InvalidValue))?;
    let location = second_factor::secret_location(user.id());
    let sealed = seal_if_changed(app, location, &authenticator.secret(), None)?;
    let (codes, committed) = write(app, caller, &user, sealed).await?;
    tracing::info!(user = %user.id(), address = ?client.address, "second factor set up");
    // A new session would not have the passkey's restriction.
    let is_restricted = matches!(
        caller.credential,
        Credential::Session { factors: Factors::RestrictedPasskey(_), .. }
    );
    if is_restricted || !caller.is_browser() {
        return Ok((codes, committed, None));
    }
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    Ok((codes, committed, Some(Proven { user, method: "code", factors: Factors::Two })))
}

/// Removes the caller's authenticator app, after checking a code.
pub async fn remove(
    app: &App,
    caller: &Caller,
    client: &ClientInfo,
    code: &str,
) -> Result<Committed<User>, Problem> {
    let user = own_account(app, caller)?;
    confirm(app, &user, client, code).await?;
    let edit = app.replica.edit(user.id(), caller.author(), |edit| {
        User::remove_second_factor(edit);
        Ok(())
    });
    let committed: Committed<User> = edit.await?;
    tracing::info!(user = %user.id(), address = ?client.address, "second factor removed");
    Ok(committed)
}

/// Replaces the caller's recovery codes, after checking a code.
pub async fn renew_codes(
    app: &App,
    caller: &Caller,
    client: &ClientInfo,
    code: &str,
) -> Result<(RecoveryCodes, Committed<User>), Problem> {
    let user = own_account(app, caller)?;
    let secret = confirm(app, &user, client, code).await?;
    let (codes, committed) = write(app, caller, &user, secret).await?;
    tracing::info!(user = %user.id(), address = ?client.address, "recovery codes replaced");
    Ok((codes, committed))
}

/// Checks a code of the caller, and returns the secret of the caller's authenticator app.
async fn confirm(
    app: &App,
    user: &Doc<User>,
    client: &ClientInfo,
    code: &str,
) -> Result<Sealed, Problem> {
    let secret = user.totp_secret().cloned().ok_or_else(|| {
        Problem::new(Code::InvalidValue, "you have no second factor: set one up first")
    })?;
    // Not `invalid_credentials`: clients would take it for the end of their session.
    second_factor::check_code(app, client, user, code, Code::InvalidValue).await?;
    Ok(secret)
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
