//! Decides who may sign in, and limits failed attempts.

use std::net::IpAddr;

use axum::http::{HeaderMap, header};
use knot_core::{model, replica::Doc};
use tokio::time::Instant;

use super::second_factor;
use crate::{
    app::App,
    auth::{
        self, Attempt, Client, Factors, PasswordError,
        cookies::{browser_cookie_name, cookie},
    },
    problem::{Code, Problem},
};

/// A user who may sign in.
pub(crate) struct Proven {
    pub(crate) user: Doc<model::User>,
    /// How the user signs in, as records name it.
    pub(crate) method: &'static str,
    pub(crate) factors: Factors,
}

/// Returns which of these users the password belongs to, after checking the code if the user has a
/// second factor.
pub(crate) async fn prove(
    app: &App,
    holders: &[Doc<model::User>],
    password: &str,
    code: Option<&str>,
) -> Result<Proven, Problem> {
    let Some(user) = find_by_password(app, holders, password).await? else {
        let detail = "wrong name or password: try again, or ask an admin for a new password";
        return Err(Problem::new(Code::InvalidCredentials, detail));
    };
    if !user.disabled.is_empty() {
        return Err(Problem::new(Code::Forbidden, "your account is disabled: ask an admin"));
    }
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

/// Returns the attempt of a signed-in user to prove who they are again.
pub(crate) fn attempt<'a>(
    app: &App,
    user: &'a Doc<model::User>,
    address: Option<IpAddr>,
    headers: &'a HeaderMap,
) -> Attempt<'a> {
    let browser = cookie(headers, browser_cookie_name(app.https))
        .filter(|mark| auth::marked_user(&app.keys, mark) == Some(user.id()));
    Attempt { name: &user.name, address, browser }
}

/// Counts an attempt as a failure, unless there were too many; see [`auth::Limiter::admit`].
pub(crate) fn admit(app: &App, attempt: &Attempt<'_>) -> Result<(), Problem> {
    app.limiter.admit(attempt, Instant::now()).map_err(|wait| {
        let seconds = wait.as_secs() + 1;
        let detail = format!(
            "too many failed sign-ins for this name or from this network: try again in {seconds} s, or \
             in a browser in which you have signed in before"
        );
        Problem { retry_after: Some(seconds), ..Problem::new(Code::TooManyAttempts, detail) }
    })
}

/// Returns which of these users has a password. Takes the same time if there are none.
async fn find_by_password(
    app: &App,
    users: &[Doc<model::User>],
    password: &str,
) -> Result<Option<Doc<model::User>>, Problem> {
    if users.is_empty() {
        verify(app, password, None).await?;
    }
    for user in users {
        if verify(app, password, user.password()).await? {
            return Ok(Some(user.clone()));
        }
    }
    Ok(None)
}

/// Returns whether a password matches a hash.
pub(crate) async fn verify(app: &App, password: &str, hash: Option<&str>) -> Result<bool, Problem> {
    app.passwords.verify(password, hash).await.map_err(password_problem)
}

/// Returns the problem for a password that could not be hashed or verified.
pub(crate) fn password_problem(error: PasswordError) -> Problem {
    match error {
        PasswordError::Busy => {
            Problem { retry_after: Some(5), ..Problem::new(Code::Busy, error.to_string()) }
        }
        PasswordError::Length => {
            Problem::new(Code::InvalidValue, error.to_string()).of_field("password")
        }
        error => {
            tracing::error!(%error, "hashing a password failed");
            Problem::internal()
        }
    }
}

/// Returns what to record about the client of a sign-in.
pub(crate) fn client(method: &'static str, address: Option<IpAddr>, headers: &HeaderMap) -> Client {
    let browser = headers.get(header::USER_AGENT).and_then(|name| name.to_str().ok());
    Client {
        method,
        address: address.map(|address| address.to_canonical().to_string()).unwrap_or_default(),
        browser: browser.unwrap_or_default().to_owned(),
    }
}
