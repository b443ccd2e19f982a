//! Responses that carry the causality token of what they show.

use axum::{
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use knot_core::replica::CausalityToken;
use knot_server_monitoring::activity::notes::note;

use super::Caller;

/// What a response shows, as an extension of the response. A step of the router adds it to the causality token.
#[derive(Clone, Debug)]
pub struct Shown {
    /// The documents that the response shows.
    pub token: CausalityToken,
    /// Whether the client is a browser, which keeps the token in a cookie.
    pub to_browser: bool,
}

/// A response whose causality token covers what it shows.
pub struct WithToken<T> {
    body: T,
    shown: Shown,
}

impl<T: IntoResponse> WithToken<T> {
    /// Wraps a response, and notes what it shows for the activity log.
    pub fn new(body: T, shown: &CausalityToken, to_browser: bool) -> Self {
        note(|notes| notes.shown = shown.clone());
        Self { body, shown: Shown { token: shown.clone(), to_browser } }
    }

    /// Returns the response, for details that need no other token.
    pub fn body_mut(&mut self) -> &mut T {
        &mut self.body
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

impl Caller {
    /// Returns a response with the causality token of what it shows, `shown`.
    pub fn answer<T: IntoResponse>(&self, body: T, shown: &CausalityToken) -> WithToken<T> {
        WithToken::new(body, shown, self.is_browser())
    }
}
