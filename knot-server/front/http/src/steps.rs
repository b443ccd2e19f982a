//! The link from one step in the handling of a request to the next.
//!
//! axum copies and boxes all inner layers in each layer, for each request. So the steps that all requests
//! pass are functions, which share one layer.

use axum::{Router, extract::Request, response::Response};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

/// The remaining steps of a request, and its handler.
pub trait Next: Send {
    /// Returns the response to a request.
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

/// A router as the last step.
pub struct Routed(pub(crate) Router);

impl Next for Routed {
    async fn run(self, request: Request) -> Response {
        let Ok(response) = TowerToHyperService::new(self.0).call(request).await;
        response
    }
}

/// Returns a router that passes each request through `steps`, before `router` chooses its handler.
pub fn before<R: Future<Output = Response> + Send + 'static>(
    router: Router,
    steps: impl FnOnce(Request, Routed) -> R + Clone + Send + Sync + 'static,
) -> Router {
    // Without a state, axum would build the route again for each request.
    Router::new().fallback(move |request: Request| steps(request, Routed(router))).with_state(())
}
