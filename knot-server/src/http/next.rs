//! The link from one step in the handling of a request to the next.
//!
//! axum copies and boxes all inner layers in each layer, for each request. So the steps that all requests
//! pass are functions, which share one layer.

use axum::{extract::Request, response::Response};

/// The remaining steps of a request, and its handler.
pub(crate) trait Next: Send {
    fn run(self, request: Request) -> impl Future<Output = Response> + Send;
}

impl<F, R> Next for F
where
    F: FnOnce(Request) -> R + Send,
    R: Future<Output = Response> + Send,
{
    fn run(self, request: Request) -> impl Future<Output = Response> + Send {
        self(request)
    }
}
