//! Marks browsers in which a user has signed in before, with a signed cookie. Their failed sign-ins
//! are counted apart from those of strangers, who can then lock nobody out.

use knot_core::{id::Id, model::User};

use super::{Fields, Keys, NoKey, keys::Purpose};

/// Returns the value of the cookie that marks a browser.
///
/// # Errors
/// This server has not received a session key yet.
pub fn mark_browser(keys: &Keys, user: Id<User>) -> Result<String, NoKey> {
    let random: [u8; 16] = rand::random();
    keys.sign(Purpose::Browser, &[&user.uuid().as_bytes()[..], &random].concat())
}

/// Returns the user who has signed in before in the browser with this cookie.
pub fn marked_user(keys: &Keys, cookie: &str) -> Option<Id<User>> {
    // Not with retired keys: with the disk of a removed server, an attacker could mark any number of
    // browsers, each with its own limit.
    let payload = keys.verify(Purpose::Browser, cookie).ok()?;
    Fields(&payload).id()
}
