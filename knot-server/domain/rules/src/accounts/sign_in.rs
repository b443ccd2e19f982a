//! Decides who may sign in: one function for each way to do so. The exception is the password link,
//! which also sets a password: see [`passwords::accept_link`].
//!
//! # Adding a way to sign in
//!
//! 1. Rule: add a function here that returns a `Proven`. Only `accounts` can create one, and each
//!    new session needs one. Call `users::check_enabled`, and choose the `Factors` that the method
//!    is worth.
//! 2. Limit: if the proof can be guessed, check it inside `attempts::limit`.
//! 3. Handler: extract a `ClientInfo`, call the rule, and respond with `with_session`.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Basis, ProviderTrust, User},
    replica::Doc,
};
use knot_server_state::{
    app::App,
    auth::{self, Factors, Rejection, openid::Begun},
    problem::{Code, Problem},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    attempts::{self, ClientInfo},
    passkeys::{self, SigningIn},
    passwords, provider_accounts, providers,
    sealed_cookie::SealedCookie,
    second_factor,
    sessions::Proven,
    users,
};

/// The cookie with which a browser holds a [`Confirmed`].
pub const CONFIRMED: SealedCookie<'_> =
    SealedCookie { name: "confirmed", lifetime: Duration::from_secs(5 * 60) };

/// Signs a user in with a name and a password, and a code if the user has a second factor.
pub async fn with_password(
    app: &App,
    client: &ClientInfo,
    name: &str,
    password: &str,
    code: Option<&str>,
) -> Result<Proven, Problem> {
    let holders = users::holders(&app.replica, name);
    app.restored.check(holders.first().map(Doc::id))?;
    // All spellings of a name share one limit, whether a user has it or not.
    let unknown = knot_input::keyword::normal(name);
    let name = holders.first().map_or(&unknown, |user| &user.name);
    let attempt =
        client.attempt(app, name, |user| holders.iter().any(|holder| holder.id() == user));
    let address = client.address;
    let check = async {
        prove(app, &holders, password, code).await.inspect_err(|problem| {
            // Not with the name: people often type their password there.
            tracing::info!(?address, code = problem.code.as_str(), "sign-in failed");
        })
    };
    let proven = attempts::limit(app, attempt, Code::InvalidCredentials, check).await?;
    tracing::info!(user = %proven.user.id(), ?address, method = proven.method, "signed in");
    Ok(proven)
}

/// Returns which of these users the password belongs to, after checking the code if the user has a
/// second factor.
async fn prove(
    app: &App,
    holders: &[Doc<User>],
    password: &str,
    code: Option<&str>,
) -> Result<Proven, Problem> {
    let Some(user) = find_by_password(app, holders, password).await? else {
        let detail = if app.is_cut_off() {
            "wrong name or password: try again; some servers cannot be reached, so a new account or \
             password may not work here yet, while the previous password still does"
        } else {
            "wrong name or password: try again, or ask an admin for a new password"
        };
        return Err(Problem::new(Code::InvalidCredentials, detail));
    };
    users::check_enabled(&user)?;
    if user.totp_secret().is_none() {
        return Ok(Proven { user, method: "password", factors: Factors::One });
    }
    let Some(code) = code else {
        let detail = "a code is missing: enter the one that your authenticator app shows, or a \
                      recovery code";
        return Err(Problem::new(Code::SecondFactorRequired, detail).of_field("code"));
    };
    let accepted = second_factor::accept(app, &user, code).await;
    let accepted = accepted.map_err(|error| error.into_problem(Code::InvalidCredentials))?;
    Ok(Proven { user, method: accepted.method(), factors: Factors::Two })
}

/// Returns which of these users has a password. Takes the same time if there are none.
async fn find_by_password(
    app: &App,
    users: &[Doc<User>],
    password: &str,
) -> Result<Option<Doc<User>>, Problem> {
    if users.is_empty() {
        passwords::verify(app, password, None).await?;
    }
    for user in users {
        if passwords::verify(app, password, user.password()).await? {
            return Ok(Some(user.clone()));
        }
    }
    Ok(None)
}

/// Signs a user in with the answer of an authenticator to the challenge in `state`.
pub async fn with_passkey(
    app: &App,
    client: &ClientInfo,
    state: SigningIn,
    answer: Value,
) -> Result<Proven, Problem> {
    let passkeys::Confirmed { user, factors, once } = passkeys::finish_sign_in(app, state, answer)?;
    users::check_enabled(&user)?;
    if auth::provider::has_lapsed(&app.replica, &user, Timestamp::now()) {
        return Err(Problem::new(Code::Forbidden, auth::provider::LAPSED));
    }
    let used = second_factor::use_once(app, user.id(), once).await;
    used.map_err(|error| error.into_problem(Code::InvalidCredentials))?;
    tracing::info!(user = %user.id(), address = ?client.address, "signed in with a passkey");
    Ok(Proven { user, method: "passkey", factors })
}

/// Signs a user in with the code of a sign-in link.
pub fn with_link(app: &App, code: &str) -> Result<Proven, Rejection> {
    let user = auth::read_link(&app.keys, &app.replica, code)?;
    tracing::info!(user = %user.id(), "signed in with a link");
    // Only the operator of a server can create such a link.
    Ok(Proven { user, method: "link", factors: Factors::Two })
}

/// How far a user has come after an identity provider has identified them.
pub enum Identified {
    /// The sign-in is complete.
    Proven(Proven),
    /// The user still has to enter a code; see [`with_code`].
    NeedsCode(Confirmed),
}

/// A user whom a provider has identified, and who still has to enter a code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Confirmed {
    user: Id<User>,
    basis: Basis,
    /// The page to open afterwards.
    pub next: String,
}

/// Signs in a user whom an identity provider has sent back with an authorization code. `next` is the
/// page to open afterwards.
pub async fn with_provider(
    app: &App,
    client: &ClientInfo,
    begun: Begun,
    authorization: String,
    next: &str,
) -> Result<Identified, Problem> {
    let provider = app.replica.get(begun.provider);
    let provider = provider.ok_or_else(|| Problem::not_found("identity provider", ""))?;
    let registration = provider_accounts::registration(app, &provider)?;
    // Each attempt costs a request to the provider, so failures are limited like wrong passwords.
    let state = begun.state.clone();
    let attempt = client.attempt(app, &state, |_| true);
    let check = async {
        let finished = app.openid.finish(&registration, begun, authorization).await;
        providers::report_sign_in(app, &provider, finished.as_ref().err()).await;
        finished.map_err(providers::problem)
    };
    let identity = attempts::limit(app, attempt, Code::InvalidCredentials, check).await?;
    let user = provider_accounts::sign_in(app, &provider, identity).await?;
    let factors = match provider.trusted_with.contains(&ProviderTrust::SecondFactor) {
        true => Factors::Two,
        false if user.totp_secret().is_some() => {
            let (user, basis, next) = (user.id(), user.session_basis(), next.to_owned());
            return Ok(Identified::NeedsCode(Confirmed { user, basis, next }));
        }
        false => Factors::One,
    };
    tracing::info!(user = %user.id(), provider = %provider.id(), address = ?client.address, "signed in");
    Ok(Identified::Proven(Proven { user, method: "openid", factors }))
}

/// Completes a sign-in at an identity provider with the user's second factor. `confirmed` is what the
/// browser holds.
pub async fn with_code(
    app: &App,
    client: &ClientInfo,
    confirmed: Option<Confirmed>,
    code: &str,
) -> Result<Proven, Problem> {
    let expired = || {
        let detail = "this sign-in took too long, or did not begin in this browser: sign in again";
        Problem::new(Code::InvalidLink, detail)
    };
    let confirmed = confirmed.ok_or_else(expired)?;
    let user = app.replica.get(confirmed.user).ok_or_else(expired)?;
    if user.session_basis() != confirmed.basis || users::check_enabled(&user).is_err() {
        return Err(expired());
    }
    second_factor::check_code(app, client, &user, code, Code::InvalidCredentials).await?;
    tracing::info!(user = %user.id(), address = ?client.address, "signed in with a provider and a code");
    Ok(Proven { user, method: "openid", factors: Factors::Two })
}
