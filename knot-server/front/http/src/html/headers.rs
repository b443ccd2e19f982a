//! Security headers for the pages. They tell browsers what the pages never do, which limits the
//! damage of injected markup.

use axum::{
    http::{HeaderName, HeaderValue, header},
    response::Response,
};

macro_rules! content_security_policy {
    (styles: $styles:literal) => {
        concat!(
            "default-src 'none'; script-src 'self'; style-src ",
            $styles,
            "; font-src 'self'; img-src 'self' data:; connect-src 'self'; form-action 'self'; \
             frame-ancestors 'none'; base-uri 'none'"
        )
    };
}

/// Scripts and styles come only from this server's files, never from a page's text.
const CONTENT_SECURITY_POLICY: &str = content_security_policy!(styles: "'self'");

/// The policy for the terminal page. It allows inline styles, because xterm.js creates `<style>`
/// elements for its cells and supports no nonce for them.
pub const TERMINAL_POLICY: HeaderValue =
    HeaderValue::from_static(content_security_policy!(styles: "'self' 'unsafe-inline'"));

/// `same-origin` rather than `no-referrer`, because browsers then send `Origin: null` for plain
/// forms, and the server checks the `Origin` of requests that change state.
const HEADERS: [(HeaderName, HeaderValue); 5] = [
    (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY)),
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        HeaderValue::from_static("same-origin"),
    ),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        HeaderValue::from_static("same-origin"),
    ),
];

/// Adds the security headers to a response. Headers that the handler has set remain.
///
/// Use as `.layer(axum::middleware::map_response(pages::security_headers))`.
pub async fn security_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

/// Extends the policy of a page, so that it may fetch these URLs and send forms to them.
pub fn allow_requests_to(page: &mut Response, urls: impl Iterator<Item = String>) {
    let Some(policy) = page.headers_mut().get_mut(header::CONTENT_SECURITY_POLICY) else { return };
    let sources = urls.fold(String::new(), |sources, url| sources + " " + &url);
    let extend = |text: String, rule| text.replace(rule, &format!("{rule}{sources}"));
    let rules = ["connect-src 'self'", "form-action 'self'"].into_iter();
    if let Ok(text) = policy.to_str()
        && let Ok(extended) = rules.fold(text.to_owned(), extend).parse()
    {
        *policy = extended;
    }
}
