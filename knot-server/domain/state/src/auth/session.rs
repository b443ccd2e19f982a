//! Sign-in sessions: the cookies of browsers, and what each server records about them.
//!
//! A sign-out stores the session's hash in the user's document until 30 days after its expiry, so
//! that the passes of ports end too. From 200 such entries on, a sign-out ends all sessions of the
//! user instead.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    model::{Basis, SignIn, SignIns, User},
    replica::{Doc, EditError, Replica},
};

use super::{Credential, Factors, Fields, Keys, NoKey, Rejection, keys::Purpose, short_hash};

/// How long a sign-in session lasts, even if this server cannot reach any other.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// How long after its expiry a signed-out session stays in the user's document. Otherwise a server
/// with a fast clock could make it valid again on the others.
const ENDED_RETENTION: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Maximum number of signed-out sessions in a user's document.
const MAX_ENDED: usize = 200;
/// Maximum number of sign-ins that a server records for each user.
const MAX_RECORDED: usize = 20;
/// Maximum length of a browser's name in a record, in characters.
const MAX_BROWSER_LEN: usize = 200;

/// The client of a sign-in, as a server records it.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// How the user signed in.
    pub method: &'static str,
    /// The client's address; empty if unknown.
    pub address: String,
    /// The `User-Agent` header.
    pub browser: String,
}

/// Returns the value of a new session's cookie.
///
/// # Errors
/// This server has not received a session key yet.
pub fn start_session(
    keys: &Keys,
    user: &Doc<User>,
    factors: Factors,
    now: Timestamp,
) -> Result<String, NoKey> {
    // Nobody who reads the cluster's data can build the cookie again: the random part is only in it.
    let random: [u8; 16] = rand::random();
    let until = now.plus(SESSION_LIFETIME).0.to_be_bytes();
    let (user, basis) = (*user.id().uuid().as_bytes(), user.session_basis().to_bytes());
    let factors = factors.to_bytes();
    keys.sign(Purpose::Session, &[&user[..], &basis, &until, &factors, &random].concat())
}

/// Records a session that this server has started.
///
/// # Errors
/// The record could not be written.
pub async fn record_session(
    replica: &Replica,
    user: &Doc<User>,
    cookie: &str,
    client: Client,
    now: Timestamp,
) -> Result<(), EditError> {
    let mut record: SignIns = replica.record(user.id(), replica.me()).unwrap_or_default();
    record.sessions.retain(|session| session.expires > now);
    record.sessions.push(SignIn {
        id: session_id(short_hash(cookie)),
        basis: user.session_basis(),
        method: client.method.to_owned(),
        address: client.address,
        browser: client.browser.chars().take(MAX_BROWSER_LEN).collect(),
        started: now,
        expires: now.plus(SESSION_LIFETIME),
    });
    let surplus = record.sessions.len().saturating_sub(MAX_RECORDED);
    record.sessions.drain(..surplus);
    replica.publish_record(user.id(), &record).await
}

/// Returns the session in a cookie's value, if its signature is valid.
///
/// # Errors
/// The signature is not valid, or this server does not have the key yet.
pub fn read_session(keys: &Keys, text: &str) -> Result<Credential, Rejection> {
    let (payload, key) = keys.verify_any(Purpose::Session, text)?;
    let (user, basis, until, factors) = decode(&payload).ok_or(Rejection::Invalid)?;
    Ok(Credential::Session { user, basis, until, id: short_hash(text), key, factors })
}

fn decode(payload: &[u8]) -> Option<(Id<User>, Basis, Timestamp, Factors)> {
    let mut fields = Fields(payload);
    let decoded = (fields.id()?, fields.basis()?, fields.time()?, fields.factors()?);
    let _: [u8; 16] = fields.take()?;
    fields.0.is_empty().then_some(decoded)
}

/// Ends one session: its cookie, and everything that was opened with it. Every server enforces this
/// as soon as it learns of it.
///
/// # Errors
/// The edit could not be stored; the session continues.
pub async fn end_session(
    replica: &Replica,
    user: Id<User>,
    id: String,
    until: Timestamp,
    now: Timestamp,
) -> Result<(), EditError> {
    end_session_as(Author::User(user.uuid()), replica, user, id, until, now).await
}

/// Like [`end_session`], for an admin who ends the session of another user.
///
/// # Errors
/// The edit could not be stored; the session continues.
pub async fn end_session_as(
    author: Author,
    replica: &Replica,
    user: Id<User>,
    id: String,
    until: Timestamp,
    now: Timestamp,
) -> Result<(), EditError> {
    // A session that is forgotten too early becomes valid again.
    let expired_before =
        replica.certainly_before(ENDED_RETENTION).min(Some(now.minus(ENDED_RETENTION)));
    let edit = replica.edit(user, author, move |edit| {
        let expired = |until: &Timestamp| Some(*until) < expired_before;
        let old: Vec<_> = edit.ended_sessions.iter().filter(|(_, until)| expired(until)).collect();
        let old: Vec<_> = old.into_iter().map(|(id, _)| id.clone()).collect();
        if edit.ended_sessions.len() - old.len() >= MAX_ENDED {
            // The list is full: end all of the user's sessions instead.
            edit.insert(User::sign_outs, &mark());
        } else {
            edit.put(User::ended_sessions, &id, until);
        }
        for id in old {
            edit.remove_entry(User::ended_sessions, &id);
        }
        Ok(())
    });
    edit.await.map(drop)
}

/// Returns a random mark for a set that only grows.
pub fn mark() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 12]>())
}

/// Returns a session's id as text.
pub fn session_id(id: [u8; 12]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(id)
}
