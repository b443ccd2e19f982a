//! Causality tokens let clients read their own writes through any server. Each response carries a
//! token of what it shows. A server that receives the token fetches the same data. If it cannot, it
//! replies that it is behind, or marks its response.

mod cookies;
mod track;

use std::time::Duration;

use axum::{
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use knot_core::{
    id::{ChangeHash, DocId, Id},
    replica::{CausalityToken, Replica},
    schema::Entity,
};

pub(crate) use self::{cookies::clear_cookies, track::track};
use crate::activity::notes::note;

/// How long a change counts as recent.
const RECENT: Duration = Duration::from_secs(60);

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

/// What a response shows, as an extension of the response. [`track`] adds it to the causality token.
#[derive(Clone, Debug)]
pub(crate) struct Shown {
    pub(crate) token: CausalityToken,
    /// Whether the client is a browser, which keeps the token in a cookie.
    to_browser: bool,
}

/// A response whose causality token covers what it shows.
pub(crate) struct WithToken<T> {
    body: T,
    shown: Shown,
}

impl<T: IntoResponse> WithToken<T> {
    pub(crate) fn new(body: T, shown: &CausalityToken, to_browser: bool) -> Self {
        note(|notes| notes.shown = shown.clone());
        Self { body, shown: Shown { token: shown.clone(), to_browser } }
    }
}

impl<T: IntoResponse> IntoResponse for WithToken<T> {
    fn into_response(self) -> Response {
        let mut response = self.body.into_response();
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response.extensions_mut().insert(self.shown);
        response
    }
}

/// Returns a token for a list: for the documents of type `E` that changed or were deleted recently,
/// as far as `wanted` selects them.
pub(crate) fn recent<E: Entity>(
    replica: &Replica,
    wanted: impl Fn(Id<E>) -> bool,
) -> CausalityToken {
    replica.recent(RECENT, wanted)
}
