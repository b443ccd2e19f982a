//! One type for all handlers.
//!
//! For each type of handler, axum has a dozen generic functions. For each of them, the compiler proves again that the
//! handler's future is `Send`, down to the last `await` in the rules.

use std::sync::Arc;

use axum::{extract::Request, handler::Handler, response::Response};
use futures_util::future::BoxFuture;
use knot_server_state::app::App;

/// A handler of any type.
#[derive(Clone)]
pub struct Erased(Arc<dyn Fn(Request, App) -> BoxFuture<'static, Response> + Send + Sync>);

impl Erased {
    /// Wraps a handler.
    pub fn new<T>(handler: impl Handler<T, App, Future = BoxFuture<'static, Response>>) -> Self {
        Self(Arc::new(move |request, app| handler.clone().call(request, app)))
    }
}

impl Handler<(), App> for Erased {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, app: App) -> Self::Future {
        self.0(request, app)
    }
}
