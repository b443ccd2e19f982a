//! The one router: everything that a server serves over HTTP.

mod agent;

use std::sync::Arc;

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request, State},
    middleware::{self, Next},
    response::Response,
    routing::get,
};
use knot_api::routes::outside;
use knot_server_handlers::{
    api::{activity, certificates, download, endpoints, health},
    scim,
};
use knot_server_http::http::{
    acknowledgements, body, causality, compression, controls, etag, trace,
};
use knot_server_pages::{self as pages, sign_in};
use knot_server_rules::accounts::providers::SCIM_PATH;
use knot_server_state::app::App;
use knot_server_views::feed::Feed;

/// Returns the routes of everything that a server serves over HTTP.
pub fn router(app: App) -> Router {
    let (compressor, feed) = (compression::Compressor::default(), Feed::default());
    let shared = Shared { app: app.clone(), compressor, feed };
    Router::new()
        .route("/health", get(health::health))
        .route(outside::SIGN_IN_LINK.path, get(sign_in::link))
        .merge(endpoints())
        .nest(SCIM_PATH, scim::router())
        .merge(pages::router(&app))
        .route(outside::ENTER_PORT.path, get(knot_server_http::ports::enter::enter))
        .route("/ports/check", get(certificates::check))
        .route("/agent/{file}", get(agent::archive))
        .route("/download/{file}", get(download::command))
        .layer(middleware::from_fn_with_state(Arc::new(shared), handle))
        .with_state(app.clone())
        .merge(health::probes(app.health.clone()))
}

/// The state of the steps that all requests pass.
struct Shared {
    app: App,
    compressor: compression::Compressor,
    feed: Feed,
}

/// Passes a request through the steps around its handler. They are listed from the innermost one.
async fn handle(State(shared): State<Arc<Shared>>, mut request: Request, next: Next) -> Response {
    let Shared { app, compressor, feed } = &*shared;
    request.extensions_mut().insert(feed.clone());
    DefaultBodyLimit::max(body::MAX_BODY_SIZE).apply(&mut request);
    let next = |request| next.run(request);
    let next = |request| controls::translate(request, next);
    let next = |request| etag::check(app, request, next);
    let next = |request| causality::track(app, request, next);
    let next = |request| compression::compress(compressor, request, next);
    let next = |request| acknowledgements::wait(app, request, next);
    let next = |request| activity::record(app, request, next);
    trace::trace(app, request, next).await
}
