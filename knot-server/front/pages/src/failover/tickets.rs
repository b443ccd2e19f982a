//! The *ticket* that takes a page's session to the host names of other servers.

use knot_core::{
    id::Id,
    model::Provider,
    secrets::{Sealed, SecretLocation},
};
use knot_server_state::{
    app::App,
    problem::{Code, Problem},
};

/// Returns a ticket: the value of a session cookie, encrypted for the members of the cluster.
///
/// # Errors
/// This server has not received a data key yet.
pub(super) fn issue(app: &App, session: &str) -> Result<String, Problem> {
    let sealed = app.keys.keyring().seal(location(), session.as_bytes());
    Ok(sealed.map_err(|error| Problem::new(Code::Busy, error.to_string()))?.to_string())
}

/// Returns the session cookie in a ticket. The session may have ended.
pub(super) fn open(app: &App, ticket: &str) -> Option<String> {
    let sealed: Sealed = ticket.parse().ok()?;
    let session = app.keys.keyring().open(location(), &sealed).ok()?;
    String::from_utf8(session.expose().to_vec()).ok()
}

/// Returns the location for which tickets are sealed. No document has it.
fn location() -> SecretLocation<'static> {
    SecretLocation { doc: Id::<Provider>::default().into(), field: "failover-ticket" }
}
