//! The sessions of browsers: starts, lists and ends them.

use std::cmp::Reverse;

use knot_core::{
    clock::Timestamp,
    model::{SignIn, SignIns, User},
    replica::Doc,
};
use knot_server_state::{
    access::Caller,
    app::{App, cluster::server_id},
    auth::{self, Client, Credential, Factors},
    problem::Problem,
};

use super::attempts::ClientInfo;

/// A user who has passed all checks of a sign-in, and so may get a session or an API token.
pub struct Proven {
    pub(super) user: Doc<User>,
    /// How the user signs in, as records name it.
    pub(super) method: &'static str,
    pub(super) factors: Factors,
}

impl Proven {
    /// Returns the user.
    pub fn user(&self) -> &Doc<User> {
        &self.user
    }
}

/// The values that a browser gets for a new session.
pub struct Started {
    /// The value of the session cookie.
    pub session: String,
    /// Later sign-ins recognise the browser by this mark.
    pub mark: String,
}

/// Starts a session, and records it.
pub async fn start(app: &App, proven: &Proven, client: &ClientInfo) -> Result<Started, Problem> {
    let Proven { user, method, factors } = proven;
    app.restored.check(Some(user.id()))?;
    let now = Timestamp::now();
    let session = auth::start_session(&app.keys, user, *factors, now)?;
    let client = Client {
        method,
        address: client
            .address
            .map(|address| address.to_canonical().to_string())
            .unwrap_or_default(),
        browser: client.user_agent.clone(),
    };
    {
        let _guard = app.sign_ins.lock().await;
        // The cookie is valid without the record, so a full disk keeps nobody out.
        if let Err(error) = auth::record_session(&app.replica, user, &session, client, now).await {
            tracing::warn!(user = %user.id(), %error, "cannot record a session: lists omit it");
        }
    }
    Ok(Started { session, mark: auth::mark_browser(&app.keys, user.id())? })
}

/// Returns the valid sessions of a user that members have recorded, newest first.
pub fn valid(app: &App, user: &Doc<User>) -> Vec<SignIn> {
    let (now, basis) = (Timestamp::now(), user.session_basis());
    // After the removal of a server, sessions that only it has recorded are no longer valid.
    let is_member = |server| app.replica.get(server_id(server)).is_some_and(|it| !it.compromised);
    let records = app.replica.all_records::<SignIns>(user.id()).into_iter();
    let records = records.filter(|(server, _)| is_member(*server));
    let mut sessions: Vec<_> = records.flat_map(|(_, record)| record.sessions).collect();
    sessions.retain(|session| {
        let ended = user.ended_sessions.contains_key(&session.id);
        session.basis == basis && session.expires > now && !ended && user.disabled.is_empty()
    });
    sessions.sort_by_key(|session| Reverse(session.started));
    sessions
}

/// Ends a session of a user, on each server as soon as it learns of it. Returns the user's new state.
pub async fn end(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    id: &str,
) -> Result<Doc<User>, Problem> {
    let mut sessions = valid(app, user).into_iter();
    let session = sessions.find(|session| session.id == id);
    let SignIn { id, expires, .. } = session.ok_or_else(|| Problem::not_found("session", id))?;
    let (now, author) = (Timestamp::now(), caller.author());
    auth::end_session_as(author, &app.replica, user.id(), id, expires, now).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "session ended");
    app.replica.get(user.id()).ok_or_else(Problem::internal)
}

/// Ends the session that a request was made with, if there is one.
///
/// It takes a caller, because a valid signature is not enough: a removed server could sign any number
/// of sessions, and end those of its choice.
pub async fn sign_out(app: &App, caller: &Caller) {
    let Credential::Session { user, until, id, .. } = caller.credential else { return };
    let id = auth::session_id(id);
    if let Err(error) = auth::end_session(&app.replica, user, id, until, Timestamp::now()).await {
        // The browser still deletes its cookie.
        tracing::warn!(%user, %error, "ending a session failed");
    }
}
