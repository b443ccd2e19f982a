//! Passwords: users set theirs with the current one, or with a link from an admin.
//!
//! Both are resets of the user's credentials. So a link works once, and a request that is repeated
//! through another server has the same effect.

use std::{collections::BTreeSet, time::Duration};

use knot_api::ResetUser;
use knot_core::{
    clock::Timestamp,
    id::Author,
    model::{Basis, User},
    replica::{Committed, Doc, EditError},
};
use knot_server_state::{
    access::{Caller, lookup::own_account, rights},
    app::App,
    auth::{
        self, Attempt, Credential, Factors, Invitation, PasswordError, Rejection, roles::Permission,
    },
    problem::{Code, Problem},
};

use super::{
    attempts::{self, ClientInfo},
    sessions::Proven,
    users::{self, Reset},
};

/// How long a password link is valid.
///
/// A link also ends at the user's next reset, or if the user gets a permission that its creator
/// lacks.
const LINK_LIFETIME: Duration = Duration::from_secs(3 * 24 * 60 * 60);

/// Returns whether a password matches a hash.
pub(super) async fn verify(app: &App, password: &str, hash: Option<&str>) -> Result<bool, Problem> {
    app.passwords.verify(password, hash).await.map_err(problem)
}

/// Returns the problem for a password that could not be hashed or verified.
fn problem(error: PasswordError) -> Problem {
    match error {
        PasswordError::Busy => {
            tracing::warn!("password not checked: too many wait for their turn");
            Problem { retry_after: Some(5), ..Problem::new(Code::Busy, error.to_string()) }
        }
        PasswordError::Length | PasswordError::TooLong => {
            Problem::new(Code::InvalidValue, error.to_string()).of_field("password")
        }
        error => {
            tracing::error!(%error, "hashing a password failed");
            Problem::internal()
        }
    }
}

/// Changes the caller's password, which ends all sessions. For a browser, also returns the proof for a
/// new one.
pub async fn change(
    app: &App,
    caller: &Caller,
    client: &ClientInfo,
    current: &str,
    new: &str,
) -> Result<(Committed<User>, Option<Proven>), Problem> {
    let user = own_account(app, caller)?;
    // Not `invalid_credentials`: clients would take it for the end of their session.
    let wrong = Code::InvalidValue;
    let check = async {
        if verify(app, current, user.password()).await? {
            return Ok(());
        }
        let detail = "this is not your current password: try again, or ask an admin for a link";
        Err(Problem::new(wrong, detail).of_field("current"))
    };
    // Nobody can guess the password with a stolen session or token.
    attempts::limit(app, client.attempt_of(app, &user), wrong, check).await?;
    let password = app.passwords.hash(new).await.map_err(|error| {
        let problem = problem(error);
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
    let committed = users::reset_by_user(&app.replica, &user, reset, caller.author()).await?;
    tracing::info!(user = %user.id(), address = ?client.address, "password changed");
    let Credential::Session { factors, .. } = caller.credential else {
        return Ok((committed, None));
    };
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    Ok((committed, Some(Proven { user, method: "password", factors })))
}

/// Resets the credentials of a user whom the caller may change. `key` is the request's idempotency key.
/// Returns the user's new state, and the basis for a [`link`].
pub async fn reset(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    ResetUser { keep_keys, keep_second_factor }: ResetUser,
    key: Option<&[u8]>,
) -> Result<(Doc<User>, Basis), Problem> {
    let mark = match key {
        Some(key) => Reset::mark_of(&[&caller.user.uuid().as_bytes()[..], key].concat()),
        None => auth::mark(),
    };
    let basis = Basis::with(&user.resets, &mark);
    let reset = Reset { mark, password: None, keep_keys, keep_second_factor, only_from: None };
    users::reset(&app.replica, user.id(), reset, caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "credentials reset");
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    Ok((user, basis))
}

/// Returns the URL and the expiry of a link on which a user can choose a password, as long as the user
/// has this basis.
pub fn link(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    basis: Basis,
) -> Result<(String, Timestamp), Problem> {
    let expires = Timestamp::now().plus(LINK_LIFETIME);
    let invitation = Invitation { user: user.id(), basis, by: caller.user };
    let path = auth::invitation(&app.keys, invitation, LINK_LIFETIME)?;
    let url = format!("{}{path}", app.address());
    Ok((url, expires))
}

/// Returns the user who can choose a password with a link.
pub fn user_of_link(app: &App, code: &str) -> Result<Doc<User>, Rejection> {
    let invitation = auth::read_invitation(&app.keys, code)?;
    let user = auth::known(&app.replica, invitation.user)?;
    auth::same_basis(invitation.basis, user.basis())?;
    auth::known(&app.replica, invitation.by).map(|_| user)
}

/// Sets the password of the user with a password link, and signs the user in unless that needs a code.
/// `key` is the request's idempotency key.
pub async fn accept_link(
    app: &App,
    client: &ClientInfo,
    code: &str,
    password: &str,
    key: Option<&[u8]>,
) -> Result<Chosen, Problem> {
    let address = client.address;
    let mark = match key {
        Some(key) => Reset::mark_of(&[code.as_bytes(), b"\0", key].concat()),
        None => auth::mark(),
    };
    let Link { user, basis, repeated } = match check_link(app, code, &mark) {
        Ok(link) => link,
        Err(Rejection::Behind | Rejection::UnknownKey) => return Err(behind()),
        Err(Rejection::Invalid) => {
            tracing::info!(?address, "password link rejected");
            // Nobody can guess a code, but this limits attempts like those with passwords.
            attempts::count_failure(app, &Attempt { name: code, address, browser: None })?;
            return Err(invalid_link(
                "it has expired, was used, was replaced by a newer one, or is older than the removal \
                 of a server",
            ));
        }
    };
    users::check_enabled(&user)?;
    if repeated {
        if !verify(app, password, user.password()).await? {
            return Err(invalid_link("it was already used, with another password"));
        }
    } else {
        let password = Some(app.passwords.hash(password).await.map_err(problem)?);
        // The reset that the link belongs to has decided which other credentials stay valid.
        let reset = Reset {
            mark,
            password,
            keep_keys: true,
            keep_second_factor: true,
            only_from: Some(basis),
        };
        let author = Author::User(user.id().uuid());
        let done = users::reset_by_user(&app.replica, &user, reset, author).await;
        done.map_err(|error| match error {
            // The same request may just have succeeded on another connection.
            EditError::Refused(_) => behind(),
            error => error.into(),
        })?;
        tracing::info!(user = %user.id(), ?address, "password chosen with a link");
    }
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    // A link proves no more than a password does.
    if user.totp_secret().is_some() {
        return Ok(Chosen::NeedsCode(user));
    }
    let factors = if user.has_second_factor() { Factors::One } else { Factors::Link };
    Ok(Chosen::Proven(Proven { user, method: "link", factors }))
}

/// How far a user has come after choosing a password with a link.
pub enum Chosen {
    /// The user is signed in.
    Proven(Proven),
    /// The user has to sign in with the new password and a code.
    NeedsCode(Doc<User>),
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
    Problem::behind(detail)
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
