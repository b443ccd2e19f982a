//! Causality tokens let clients read their own writes through any server. Each response carries a
//! token of what it shows. A server that receives the token waits until it holds the same data, or
//! replies that it is behind.

use std::time::Duration;

use axum::{
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use knot_api::CAUSALITY_HEADER;
use knot_core::{
    id::{ChangeHash, DocId, Id},
    replica::{CausalityToken, Replica},
    schema::Entity,
};

use crate::{
    activity::notes::note,
    auth::cookies::cookie,
    problem::{Code, Problem},
};

/// The cookie in which a browser keeps the token of what it has seen.
pub(crate) const SEEN_COOKIE: &str = "knot_causality";
/// The same cookie over HTTPS. Pages on neighbouring host names cannot set it.
const SECURE_SEEN_COOKIE: &str = "__Host-knot_causality";
/// Maximum length of the cookie, in bytes; browsers silently drop longer ones.
const MAX_COOKIE: usize = 3_500;
/// How long a browser keeps the cookie, in seconds. No connected server is that far behind.
const COOKIE_SECONDS: u64 = 15 * 60;
/// How long a change counts as recent.
const RECENT: Duration = Duration::from_secs(60);

/// Returns what a request's caller has seen, from its header and, for browsers, its cookie.
///
/// # Errors
/// The header is not a valid token. An invalid cookie is ignored, since no user wrote it.
pub(crate) fn seen(headers: &HeaderMap, https: bool) -> Result<CausalityToken, Problem> {
    let mut token = CausalityToken::new();
    if let Some(text) = cookie(headers, seen_cookie_name(https))
        && let Ok(seen) = CausalityToken::from_text(text)
    {
        token.extend(&seen);
    }
    for value in headers.get_all(CAUSALITY_HEADER) {
        let text = value.to_str().unwrap_or_default();
        let seen = CausalityToken::from_text(text)
            .map_err(|error| Problem::new(Code::MalformedRequest, error.to_string()))?;
        token.extend(&seen);
    }
    Ok(token)
}

/// Returns a token that a server satisfies once it knows that the document is deleted.
pub(crate) fn tombstone_token(doc: DocId) -> CausalityToken {
    let mut token = CausalityToken::new();
    token.add(doc, &[ChangeHash::TOMBSTONE]);
    token
}

/// Returns the token of a document, as it was read.
pub(crate) fn document_token<E: Entity>(doc: &knot_core::replica::Doc<E>) -> CausalityToken {
    let mut token = CausalityToken::new();
    token.add(doc.id().into(), doc.heads());
    token
}

/// A response with a causality token. The token covers what the response shows and what the caller
/// had seen before.
pub(crate) struct WithToken<T> {
    body: T,
    token: CausalityToken,
    /// For browsers, which keep the token in a cookie: whether they connect over HTTPS.
    cookie_over_https: Option<bool>,
}

impl<T: IntoResponse> WithToken<T> {
    pub(crate) fn new(
        body: T,
        seen: &CausalityToken,
        shown: &CausalityToken,
        cookie_over_https: Option<bool>,
    ) -> Self {
        note(|notes| notes.shown = shown.clone());
        let mut token = seen.clone();
        token.extend(shown);
        Self { body, token, cookie_over_https }
    }
}

impl<T: IntoResponse> IntoResponse for WithToken<T> {
    fn into_response(self) -> Response {
        let mut response = self.body.into_response();
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if self.token.is_empty() {
            return response;
        }
        if let Ok(value) = self.token.to_text().parse() {
            headers.insert(CAUSALITY_HEADER, value);
        }
        if let Some(https) = self.cookie_over_https
            && let Ok(value) = seen_cookie(&self.token, https).parse()
        {
            headers.append(header::SET_COOKIE, value);
        }
        response
    }
}

/// Returns the `Set-Cookie` header that deletes the cookie. Otherwise a server restored from a
/// backup would report forever that it is behind.
pub(crate) fn clear_seen_cookie(https: bool) -> HeaderValue {
    HeaderValue::from_static(match https {
        true => "__Host-knot_causality=; Path=/; HttpOnly; SameSite=Lax; Max-Age=0; Secure",
        false => "knot_causality=; Path=/; HttpOnly; SameSite=Lax; Max-Age=0",
    })
}

fn seen_cookie_name(https: bool) -> &'static str {
    if https { SECURE_SEEN_COOKIE } else { SEEN_COOKIE }
}

/// Returns the `Set-Cookie` header with the newest entries of a token, as many as fit.
fn seen_cookie(token: &CausalityToken, https: bool) -> String {
    let mut skipped = 0;
    let text = loop {
        let mut newest = CausalityToken::new();
        token.entries().skip(skipped).for_each(|(doc, heads)| newest.add(doc, heads));
        let text = newest.to_text();
        if text.len() <= MAX_COOKIE {
            break text;
        }
        skipped += 1;
    };
    let secure = if https { "; Secure" } else { "" };
    let name = seen_cookie_name(https);
    format!("{name}={text}; Path=/; HttpOnly; SameSite=Lax; Max-Age={COOKIE_SECONDS}{secure}")
}

/// Returns a token for a list: for the documents of type `E` that changed or were deleted recently,
/// as far as `wanted` selects them.
pub(crate) fn recent<E: Entity>(
    replica: &Replica,
    wanted: impl Fn(Id<E>) -> bool,
) -> CausalityToken {
    replica.recent(RECENT, wanted)
}
