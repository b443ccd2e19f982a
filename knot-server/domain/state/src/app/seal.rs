//! Seals secrets before they are stored.

use knot_core::secrets::{Sealed, SecretLocation};

use super::App;
use crate::problem::{Code, Problem};

/// Seals a secret for one field of a document. If `stored` contains the same secret, returns
/// `stored`, so that saving a form again changes nothing.
///
/// # Errors
/// This server has not received the data key yet.
pub fn seal_if_changed(
    app: &App,
    location: SecretLocation<'_>,
    secret: &str,
    stored: Option<Sealed>,
) -> Result<Sealed, Problem> {
    let keyring = app.keys.keyring();
    if let Some(stored) = stored
        && keyring.open(location, &stored).is_ok_and(|opened| opened.expose() == secret.as_bytes())
    {
        return Ok(stored);
    }
    keyring.seal(location, secret.as_bytes()).map_err(|error| {
        let retry_after = Some(1);
        Problem { retry_after, ..Problem::new(Code::Busy, error.to_string()) }
    })
}
