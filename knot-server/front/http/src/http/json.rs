//! JSON responses for the most frequent requests. axum's `Json` would enlarge its buffers several times.

use axum::{
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use knot_server_state::problem::Problem;
use serde::Serialize;

/// Enough for the response with a usual space: bytes of its body, and the number of its headers.
const BODY_CAPACITY: usize = 1_024;
const HEADER_CAPACITY: usize = 12;

/// A response with one resource.
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let mut body = Vec::with_capacity(BODY_CAPACITY);
        if let Err(error) = serde_json::to_writer(&mut body, &self.0) {
            tracing::error!(%error, "encoding a response failed");
            return Problem::internal().into_response();
        }
        let mut response = Response::new(body.into());
        let headers = response.headers_mut();
        *headers = HeaderMap::with_capacity(HEADER_CAPACITY);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}
