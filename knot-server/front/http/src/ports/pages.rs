//! Error replies for ports: a page for browsers, a problem for programs.
//!
//! The page is served on the space's own host, so it loads nothing else and has no script.

use askama::Template;
use axum::{
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_server_state::problem::{Code, Problem};

use crate::html::{advice::with_controls, html_with_status};

/// After how many seconds the page reloads, and clients should retry.
const RETRY_SECONDS: u64 = 2;
/// Content security policy of the page: no scripts, no forms, no frames.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; base-uri 'none'",
);

/// The reason why knot did not proxy a request to a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ErrorReply {
    code: Code,
    title: String,
    detail: String,
    retry: bool,
    action: Option<(&'static str, String)>,
}

/// The error page.
#[derive(Template)]
#[template(path = "port.html")]
struct Page {
    status: StatusCode,
    title: String,
    detail: String,
    /// After how many seconds the page reloads, and its address if it is another one.
    retry: Option<(u64, Option<String>)>,
    action: Option<(&'static str, String)>,
}

impl ErrorReply {
    pub(super) fn new(code: Code, title: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { code, title: title.into(), detail: detail.into(), retry: false, action: None }
    }

    /// Returns the reply for a port that does not exist, or that the caller may not know of.
    pub(super) fn not_found() -> Self {
        let detail = "There is no such space or port, or you may not open it. Check the address, or ask \
                      the owner.";
        Self::new(Code::NotFound, "Port not found", detail)
    }

    /// Makes the page reload, and tells programs to retry.
    pub(super) fn with_retry(self) -> Self {
        Self { retry: true, ..self }
    }

    pub(super) fn with_detail(self, detail: String) -> Self {
        Self { detail, ..self }
    }

    pub(super) fn with_action(self, label: &'static str, url: String) -> Self {
        Self { action: Some((label, url)), ..self }
    }

    /// Returns the response to a request with these headers. The page reloads at `retry_url`.
    pub(super) fn respond(
        self,
        method: &Method,
        headers: &HeaderMap,
        retry_url: Option<&str>,
    ) -> Response {
        let Self { code, title, detail, retry, action } = self;
        let mut response = if wants_page(headers) {
            // Users must decide themselves whether to send a form again.
            let reload = retry && method.is_safe();
            let retry = reload.then(|| (RETRY_SECONDS, retry_url.map(str::to_owned)));
            let detail = with_controls(&detail);
            html_with_status(
                code.status(),
                &Page { status: code.status(), title, detail, retry, action },
            )
        } else {
            let retry_after = retry.then_some(RETRY_SECONDS);
            Problem { retry_after, ..Problem::new(code, detail) }.into_response()
        };
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, POLICY);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        headers.insert(header::VARY, HeaderValue::from_static("accept"));
        if retry {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(RETRY_SECONDS));
        }
        response
    }
}

/// Whether the client wants a page rather than a problem: it is a browser.
pub(super) fn wants_page(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|accept| accept.contains("text/html"))
}
