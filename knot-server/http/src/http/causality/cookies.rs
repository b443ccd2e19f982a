//! The cookies in which a browser keeps its causality token.
//!
//! A browser keeps the cookie of the response that arrives last. That can be the response to a read
//! which it sent before a write, and whose token lacks this write. So the latest writes are also in a
//! second cookie, which reads leave alone.

use axum::http::{HeaderMap, HeaderValue};
use knot_core::{clock::Timestamp, replica::Seen};
use knot_server_state::auth::cookies::cookie;

/// How long a browser keeps the cookies, in seconds: as long as an entry counts.
const LIFETIME: u64 = 60 * 60;

/// A cookie with a causality token.
pub(super) struct TokenCookie {
    /// Its name over HTTPS, where pages on neighbouring host names cannot set it.
    secure_name: &'static str,
    /// Maximum length in bytes.
    limit: usize,
}

/// All that the browser has seen. Browsers silently drop cookies that are much longer.
pub(super) const SEEN: TokenCookie =
    TokenCookie { secure_name: "__Host-knot_causality", limit: 3_500 };
/// The browser's latest writes.
pub(super) const WRITTEN: TokenCookie =
    TokenCookie { secure_name: "__Host-knot_written", limit: 700 };

impl TokenCookie {
    /// Returns the token in a request's cookie. An invalid one is ignored, since no user wrote it.
    pub(super) fn read(&self, headers: &HeaderMap, https: bool) -> Option<Seen> {
        Seen::from_text(cookie(headers, self.name(https))?, Timestamp::now()).ok()
    }

    /// Returns the `Set-Cookie` header with as many entries of a token as fit.
    pub(super) fn set(&self, seen: &Seen, https: bool) -> Option<HeaderValue> {
        self.header(&seen.to_short_text(self.limit), LIFETIME, https)
    }

    fn header(&self, text: &str, seconds: u64, https: bool) -> Option<HeaderValue> {
        let (name, secure) = (self.name(https), if https { "; Secure" } else { "" });
        format!("{name}={text}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}")
            .parse()
            .ok()
    }

    fn name(&self, https: bool) -> &'static str {
        if https { self.secure_name } else { self.secure_name.trim_start_matches("__Host-") }
    }
}

/// Returns the `Set-Cookie` headers that delete the cookies, for a user who signs out.
pub fn clear_cookies(https: bool) -> impl Iterator<Item = HeaderValue> {
    [SEEN, WRITTEN].into_iter().filter_map(move |cookie| cookie.header("", 0, https))
}
