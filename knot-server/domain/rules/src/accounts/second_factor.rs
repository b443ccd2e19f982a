//! The second factor of users: the codes of an authenticator app, and recovery codes. Each code
//! works once.
//!
//! A server records the codes that it has accepted, and no server that knows of the record accepts
//! them again. During a partition, each side may accept a code once. Afterwards, `accepted_twice`
//! reports it to the user.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::{Author, Id, ServerId},
    model::{Server, SignIns, UsedOnce, User},
    replica::{Doc, EditError},
    secrets::{OpenError, SecretLocation},
};
use knot_server_state::{
    access::Caller,
    app::App,
    auth::{
        Authenticator, Credential, Factors, SESSION_LIFETIME, recovery_code_hash,
        roles::Permissions,
    },
    problem::{Code, Problem},
};

use super::attempts::{self, ClientInfo};

/// How long a server remembers a code: longer than any is valid, even if clocks differ.
const MEMORY: Duration = Duration::from_secs(5 * 60);
/// Maximum number of one-time values of a user that a server accepts within [`MEMORY`].
const MAX_REMEMBERED: usize = 50;

/// The kind of code that a user has entered as the second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// A code of the authenticator app.
    Code,
    /// A recovery code.
    RecoveryCode,
}

impl Accepted {
    /// Returns how the user signed in, together with a password, as records name it.
    pub(crate) fn method(self) -> &'static str {
        match self {
            Self::Code => "code",
            Self::RecoveryCode => "recovery-code",
        }
    }
}

/// A code was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodeError {
    /// It is not valid now.
    #[error(
        "wrong code: enter the one that your authenticator app shows now, or an unused recovery code"
    )]
    Wrong,
    /// A server has accepted it before.
    #[error("this code was already used: wait until your authenticator app shows the next one")]
    Used,
    /// The server cannot remember further values of this user.
    #[error("you have signed in too often: try again in five minutes")]
    TooMany,
    /// It is valid by the clock of another server.
    #[error(
        "this server cannot check the code, because its clock differs from another server's by {0} \
         seconds: use another server, and ask an admin to correct the clock"
    )]
    Clock(u64),
    /// This server cannot open the secret of the authenticator app.
    #[error(transparent)]
    Secret(#[from] OpenError),
    /// The use of the code could not be recorded.
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl CodeError {
    /// Returns the problem for clients. `wrong` is the code for a wrong or used code.
    pub(crate) fn into_problem(self, wrong: Code) -> Problem {
        match self {
            Self::Wrong | Self::Used => Problem::new(wrong, self.to_string()).of_field("code"),
            Self::TooMany => Problem::new(Code::TooManyAttempts, self.to_string()),
            Self::Clock(_) => Problem::new(Code::ClockWrong, self.to_string()).of_field("code"),
            Self::Secret(error) => {
                tracing::error!(%error, "cannot open the secret of an authenticator app");
                let detail = "this server cannot check codes yet: try again in a moment, or use \
                              another server";
                Problem { retry_after: Some(1), ..Problem::new(Code::Behind, detail) }
            }
            Self::Edit(error) => error.into(),
        }
    }
}

/// Returns where the secret of a user's authenticator app is sealed for.
pub(crate) fn secret_location(user: Id<User>) -> SecretLocation<'static> {
    SecretLocation { doc: user.into(), field: "totp" }
}

/// Accepts a code like [`accept`], within the limit on attempts. `wrong` is the code of the problem for
/// a wrong or used code.
pub(super) async fn check_code(
    app: &App,
    client: &ClientInfo,
    user: &Doc<User>,
    code: &str,
    wrong: Code,
) -> Result<Accepted, Problem> {
    let check = async { accept(app, user, code).await.map_err(|error| error.into_problem(wrong)) };
    attempts::limit(app, client.attempt_of(app, user), wrong, check).await
}

/// Accepts a code of a user's authenticator app, or one of the user's recovery codes.
///
/// # Errors
/// The code is wrong or was used, or this server cannot tell.
pub(super) async fn accept(app: &App, user: &Doc<User>, code: &str) -> Result<Accepted, CodeError> {
    let hash = recovery_code_hash(code);
    if user.valid_recovery_codes().any(|valid| *valid == hash) {
        return use_recovery_code(app, user.id(), hash).await.map(|()| Accepted::RecoveryCode);
    }
    let sealed = user.totp_secret().ok_or(CodeError::Wrong)?;
    let secret = app.keys.keyring().open(secret_location(user.id()), sealed)?;
    let authenticator = secret.expose_text().and_then(Authenticator::parse);
    let authenticator = authenticator.ok_or(OpenError::Damaged)?;
    accept_from(app, user.id(), &authenticator, code).await.map(|()| Accepted::Code)
}

/// Accepts a code of an authenticator app, which may be new.
///
/// # Errors
/// The code is wrong or was used, or its use could not be recorded.
pub(super) async fn accept_from(
    app: &App,
    user: Id<User>,
    authenticator: &Authenticator,
    code: &str,
) -> Result<(), CodeError> {
    let now = Timestamp::now();
    let Some(step) = authenticator.step_of(code, now) else {
        let seconds = clock_difference(app, authenticator, code, now);
        return Err(seconds.map_or(CodeError::Wrong, CodeError::Clock));
    };
    use_once(app, user, format!("totp {step}")).await
}

/// Records that a value has signed a user in, so that it does not do so again. If the database
/// fails, only this process knows of it, as if the server were cut off.
///
/// # Errors
/// A server has accepted the value before, or the user has used too many.
pub(super) async fn use_once(app: &App, user: Id<User>, value: String) -> Result<(), CodeError> {
    let now = Timestamp::now();
    let mut unrecorded = app.sign_ins.lock().await;
    unrecorded.retain(|(_, used)| now < used.at.plus(MEMORY));
    let (me, mut own, mut others) = (app.replica.me(), SignIns::default(), Vec::new());
    for (server, record) in app.replica.all_records::<SignIns>(user) {
        if server == me { own = record } else { others.extend(record.used) }
    }
    for (_, used) in unrecorded.iter().filter(|(of, _)| *of == user) {
        if own.used.iter().all(|recorded| recorded.value != used.value) {
            own.used.push(used.clone());
        }
    }
    if own.used.iter().chain(&others).any(|used| used.value == value) {
        return Err(CodeError::Used);
    }
    own.used.retain(|used| is_remembered(used, &others, now));
    if own.used.len() >= MAX_REMEMBERED {
        return Err(CodeError::TooMany);
    }
    let used = UsedOnce { value, at: now };
    own.used.push(used.clone());
    if let Err(error) = app.replica.publish_record(user, &own).await {
        tracing::warn!(%user, %error, "cannot record a one-time code: other servers accept it again");
        unrecorded.push((user, used));
    }
    Ok(())
}

/// Returns whether a server keeps a value that it has accepted. If another server has accepted it
/// too, it stays for as long as the sessions that began with it.
fn is_remembered(used: &UsedOnce, others: &[UsedOnce], now: Timestamp) -> bool {
    let twice = others.iter().any(|other| other.value == used.value);
    now < used.at.plus(if twice { SESSION_LIFETIME } else { MEMORY })
}

/// Returns when a code was last accepted by two servers, which did not know of each other's record.
/// Somebody may have copied it.
pub fn accepted_twice(app: &App, user: Id<User>) -> Option<Timestamp> {
    let records = app.replica.all_records::<SignIns>(user);
    twice(&records, Timestamp::now())
}

fn twice(records: &[(ServerId, SignIns)], now: Timestamp) -> Option<Timestamp> {
    let all = || records.iter().flat_map(|(by, record)| record.used.iter().map(move |it| (by, it)));
    let recent = all().filter(|(_, used)| now < used.at.plus(SESSION_LIFETIME));
    let twice = recent
        .filter(|(by, used)| all().any(|(other, again)| other != *by && again.value == used.value));
    twice.map(|(_, used)| used.at).max()
}

async fn use_recovery_code(app: &App, user: Id<User>, hash: String) -> Result<(), CodeError> {
    let edit = app.replica.edit(user, Author::User(user.uuid()), move |edit| {
        if !edit.valid_recovery_codes().any(|valid| *valid == hash) {
            return Err(EditError::Refused(CodeError::Used.to_string()));
        }
        edit.remove_entry(User::recovery_codes, &hash);
        Ok(())
    });
    match edit.await {
        Ok(_) => Ok(()),
        Err(EditError::Refused(_)) => Err(CodeError::Used),
        Err(error) => Err(error.into()),
    }
}

/// Returns by how many seconds this server's clock differs from that of another one, if the code is
/// valid there.
fn clock_difference(
    app: &App,
    authenticator: &Authenticator,
    code: &str,
    now: Timestamp,
) -> Option<u64> {
    let servers = app.replica.list::<Server>();
    let others = servers.iter().map(|server| ServerId(server.id().uuid()));
    let others = others.filter(|server| *server != app.replica.me());
    let mut differences = others.filter_map(|server| app.cluster.skew(server));
    let is_valid_there = |seconds: &i64| {
        let there = Timestamp(now.0.saturating_add(seconds.saturating_mul(1_000)));
        authenticator.step_of(code, there).is_some()
    };
    differences.find(is_valid_there).map(i64::unsigned_abs)
}

/// Returns an error if the caller may not add an authenticator app or a passkey. A thief who has only
/// the password, or a password link, must not be able to add one.
pub fn check_may_set_up(caller: &Caller, user: &Doc<User>) -> Result<(), Problem> {
    if caller.withheld == Permissions::default() {
        return Ok(());
    }
    if user.has_second_factor() {
        let detail = "you already have a second factor: sign in with it first; if it has expired, ask \
                      an admin to reset your account";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let from_link = matches!(caller.credential, Credential::Session { factors: Factors::Link, .. });
    if from_link || !caller.withheld.is_administrative() {
        return Ok(());
    }
    let detail = "your role has administrative permissions, so a password is not enough to set up a \
                  second factor: ask an admin to reset your account, and use the link";
    Err(Problem::new(Code::Forbidden, detail))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn used(value: &str, at: i64) -> UsedOnce {
        UsedOnce { value: value.to_owned(), at: Timestamp(at * 1_000) }
    }

    #[test]
    fn servers_remember_codes_until_they_expire_and_longer_if_they_were_used_twice() {
        let remembered = |others: &[UsedOnce], now: i64| {
            is_remembered(&used("totp 1", 0), others, Timestamp(now * 1_000))
        };
        assert!(remembered(&[], 299) && !remembered(&[], 300));
        assert!(!remembered(&[used("totp 2", 0)], 300));
        assert!(remembered(&[used("totp 1", 9)], 300) && !remembered(&[used("totp 1", 9)], 43_200));
    }

    #[test]
    fn a_code_that_two_servers_accepted_is_reported() {
        let server =
            |n, used| (ServerId(Uuid::from_u128(n)), SignIns { used, ..SignIns::default() });
        let reported = |records: &[_]| twice(records, Timestamp(60_000)).map(|at| at.0 / 1_000);
        let a = server(1, vec![used("totp 1", 5), used("totp 2", 35)]);
        assert_eq!(reported(&[]), None);
        assert_eq!(reported(&[a.clone(), server(2, vec![used("totp 3", 6)])]), None);
        assert_eq!(reported(&[a, server(2, vec![used("totp 1", 6)])]), Some(6));
    }
}
