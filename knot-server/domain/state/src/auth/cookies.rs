//! Reads cookies, and sets the one that stores a sign-in session.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::auth;

/// The cookie that stores a sign-in session, over plain HTTP.
pub const SESSION_COOKIE: &str = "knot_session";
/// The same cookie over HTTPS. Browsers accept the `__Host-` prefix only from this exact host, so
/// that a page of a space, on a neighbouring host name, cannot replace the cookie.
const SECURE_SESSION_COOKIE: &str = "__Host-knot_session";

/// How long a browser keeps the cookie that marks it, in seconds: a year.
const BROWSER_COOKIE_AGE: u64 = 365 * 24 * 60 * 60;

/// Returns the name of the cookie that marks a browser in which a user has signed in before.
pub fn browser_cookie_name(https: bool) -> &'static str {
    if https { "__Host-knot_browser" } else { "knot_browser" }
}

/// Returns the `Set-Cookie` header that marks a browser.
pub fn browser_cookie(mark: &str, https: bool) -> Option<HeaderValue> {
    let secure = if https { "; Secure" } else { "" };
    let name = browser_cookie_name(https);
    let age = BROWSER_COOKIE_AGE;
    format!("{name}={mark}; Path=/; HttpOnly; SameSite=Lax; Max-Age={age}{secure}").parse().ok()
}

/// Returns the value of a cookie.
pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'))
        .find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns the name of the session cookie.
pub fn session_cookie_name(https: bool) -> &'static str {
    if https { SECURE_SESSION_COOKIE } else { SESSION_COOKIE }
}

/// Returns the `Set-Cookie` header that stores a session; without one, it deletes the cookie.
pub fn session_cookie(session: Option<&str>, https: bool) -> Option<HeaderValue> {
    let secure = if https { "; Secure" } else { "" };
    let (value, age) = match session {
        Some(session) => (session, auth::SESSION_LIFETIME.as_secs()),
        None => ("", 0),
    };
    let name = session_cookie_name(https);
    format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax; Max-Age={age}{secure}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_are_found_by_their_complete_name() {
        let mut headers = HeaderMap::new();
        headers.append("cookie", "a=1; knot_session2=no; knot_session=yes=".parse().unwrap());
        headers.append("cookie", "b=2".parse().unwrap());
        assert_eq!(cookie(&headers, "knot_session"), Some("yes="));
        assert_eq!(cookie(&headers, "b"), Some("2"));
        assert_eq!(cookie(&headers, "c"), None);
    }
}
