//! Setting one's own password: with the current one, or with a link from an admin.
//!
//! Both are resets of the user's credentials. So a link works once, and a request that is repeated
//! through another server has the same effect.

use std::collections::BTreeSet;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
};
use knot_api::{AcceptInvitation, ChangePassword, SignedIn};
use knot_core::{
    id::Author,
    model::{Basis, User},
    replica::{Doc, EditError},
};

use crate::{
    access::{Caller, lookup::own_account, rights},
    accounts::{
        sign_in::{admit, attempt, client, password_problem, verify},
        users::{self, Reset},
    },
    api::users::to_api,
    app::App,
    auth::{self, Attempt, Credential, Factors, Invitation, Rejection, roles::Permission},
    http::{
        body::{Body, MAX_ANONYMOUS_SIZE},
        causality,
        extract::{ClientAddress, FromOwnPages},
        idempotency::idempotency_key,
        session::with_session,
    },
    problem::{Code, Problem},
};

/// Changes the caller's password. Ends all other sessions and all API tokens; SSH keys stay valid.
///
/// A browser gets a new session. Programs must sign in again.
#[utoipa::path(
    post, path = "/me/password", tag = "account", request_body = ChangePassword,
    responses((status = 204))
)]
pub(in crate::api) async fn change(
    State(app): State<App>,
    caller: Caller,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Body(ChangePassword { current, new }): Body<ChangePassword>,
) -> Result<Response, Problem> {
    let user = own_account(&app, &caller)?;
    // Nobody can guess the password with a stolen session or token.
    let attempt = attempt(&app, &user, address, &headers);
    admit(&app, &attempt)?;
    let matches = verify(&app, &current, user.password()).await;
    if !matches!(matches, Ok(false)) {
        app.limiter.forgive(&attempt);
    }
    if !matches? {
        // Not `invalid_credentials`: clients would take it for the end of their session.
        let detail = "this is not your current password: try again, or ask an admin for a link";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("current"));
    }
    let password = app.passwords.hash(&new).await.map_err(|error| {
        let problem = password_problem(error);
        if problem.field.is_some() { problem.of_field("new") } else { problem }
    })?;
    let (mark, only_from) = (auth::mark(), Some(user.basis()));
    let reset = Reset {
        mark,
        password: Some(password),
        keep_keys: true,
        keep_second_factor: true,
        only_from,
    };
    let committed = users::reset(&app.replica, user.id(), reset, caller.author()).await?;
    tracing::info!(user = %user.id(), ?address, "password changed");
    let Credential::Session { factors, .. } = caller.credential else {
        return Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()).into_response());
    };
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    let client = client("password", address, &headers);
    with_session(&app, &user, factors, client, StatusCode::NO_CONTENT).await
}

/// Sets the password of the user with a password link, and signs the user in.
///
/// If the user has a second factor, roles that require one count only after the next sign-in.
#[utoipa::path(
    post, path = "/invitations/accept", tag = "sessions", request_body = AcceptInvitation,
    responses((status = 200, body = SignedIn)), security(()),
    params(("idempotency-key" = Option<String>, Header,
        description = "Makes the request safe to retry, through any server. For example a UUID."))
)]
pub(in crate::api) async fn accept(
    State(app): State<App>,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    _: FromOwnPages,
    Body(request): Body<AcceptInvitation, MAX_ANONYMOUS_SIZE>,
) -> Result<Response, Problem> {
    let AcceptInvitation { code, password } = request;
    app.restored.check(None)?;
    causality::catch_up(&app.replica, &causality::seen(&headers, app.https)?).await?;
    let mark = match idempotency_key(&headers)? {
        Some(key) => Reset::mark_of(&[code.as_bytes(), b"\0", key].concat()),
        None => auth::mark(),
    };
    let Link { user, basis, repeated } = match check_link(&app, &code, &mark) {
        Ok(link) => link,
        Err(Rejection::Behind | Rejection::UnknownKey) => return Err(behind()),
        Err(Rejection::Invalid) => {
            tracing::info!(?address, "password link rejected");
            // Nobody can guess a code, but this limits attempts like those with passwords.
            admit(&app, &Attempt { name: &code, address, browser: None })?;
            return Err(invalid_link("it has expired, was used, or was replaced by a newer one"));
        }
    };
    if !user.disabled.is_empty() {
        return Err(Problem::new(Code::Forbidden, "your account is disabled: ask an admin"));
    }
    if repeated {
        if !verify(&app, &password, user.password()).await? {
            return Err(invalid_link("it was already used, with another password"));
        }
    } else {
        let password = Some(app.passwords.hash(&password).await.map_err(password_problem)?);
        // The reset that the link belongs to has decided which other credentials stay valid.
        let reset = Reset {
            mark,
            password,
            keep_keys: true,
            keep_second_factor: true,
            only_from: Some(basis),
        };
        let author = Author::User(user.id().uuid());
        let done = users::reset(&app.replica, user.id(), reset, author).await;
        done.map_err(|error| match error {
            // The same request may just have succeeded on another connection.
            EditError::Refused(_) => behind(),
            error => error.into(),
        })?;
        tracing::info!(user = %user.id(), ?address, "password chosen with a link");
    }
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    let body = SignedIn { user: to_api(&app, &user), token: None };
    let client = client("link", address, &headers);
    with_session(&app, &user, Factors::Link, client, Json(body)).await
}

/// A password link that works, or that an earlier attempt of the same request has used.
struct Link {
    user: Doc<User>,
    /// What the user's basis was when the link was created.
    basis: Basis,
    repeated: bool,
}

/// Checks the code of a password link for a request with this mark.
///
/// # Errors
/// The link does not work, or this server cannot tell.
fn check_link(app: &App, code: &str, mark: &str) -> Result<Link, Rejection> {
    let Invitation { user, basis, by } = auth::read_invitation(&app.keys, code)?;
    let user = auth::known(&app.replica, user)?;
    let creator = auth::known(&app.replica, by)?;
    let repeated = is_repeated(&user.resets, basis, mark)?;
    // Otherwise, the creator could keep a link until the user becomes an admin, or after leaving or
    // losing the permission to reset users.
    let allowed = rights(&app.replica, &creator).0;
    let may_reset = allowed.contains(Permission::Users)
        && allowed.includes(rights(&app.replica, &user).0)
        && creator.disabled.is_empty();
    match may_reset {
        true => Ok(Link { user, basis, repeated }),
        false => Err(Rejection::Invalid),
    }
}

/// Returns whether a link was already used by the request with this mark. `resets` are those of the
/// user, and `basis` is what they were when the link was created.
///
/// # Errors
/// Another request has used the link, or the user was reset since. Or this server has not received
/// all resets that the link is based on.
fn is_repeated(resets: &BTreeSet<String>, basis: Basis, mark: &str) -> Result<bool, Rejection> {
    let mut before = resets.clone();
    let repeated = before.remove(mark);
    match Basis::of(&before) {
        before if before == basis => Ok(repeated),
        before if before.count < basis.count => Err(Rejection::Behind),
        _ => Err(Rejection::Invalid),
    }
}

fn invalid_link(why: &str) -> Problem {
    Problem::new(
        Code::InvalidLink,
        format!("this link does not work: {why}; ask an admin for a new one"),
    )
}

fn behind() -> Problem {
    let detail =
        "this server does not hold your account's latest changes yet: try again in a moment";
    Problem { retry_after: Some(1), ..Problem::new(Code::Behind, detail) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_works_once_but_its_request_can_be_repeated() {
        let marks = |marks: &[&str]| marks.iter().map(|mark| (*mark).to_owned()).collect();
        let basis = Basis::of(&marks(&["reset"]));
        for (resets, result) in [
            (&["reset"][..], Ok(false)),
            (&["reset", "mine"], Ok(true)),
            (&["reset", "another"], Err(Rejection::Invalid)),
            (&["reset", "mine", "later"], Err(Rejection::Invalid)),
            (&["another"], Err(Rejection::Invalid)),
            (&[], Err(Rejection::Behind)),
            (&["mine"], Err(Rejection::Behind)),
        ] {
            assert_eq!(is_repeated(&marks(resets), basis, "mine"), result, "{resets:?}");
        }
    }
}
