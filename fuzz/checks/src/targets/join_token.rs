//! Join tokens, as users paste them.

use knot_core::net::join::JoinToken;

pub fn check(text: &str) {
    if let Ok(token) = text.parse::<JoinToken>() {
        assert!(token.to_string().parse::<JoinToken>().is_ok_and(|back| back == token));
    }
}
