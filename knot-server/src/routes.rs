//! The one router: everything that a server serves over HTTP.

use axum::{Extension, Router, extract::DefaultBodyLimit, middleware, routing::get};

use crate::{
    api::{activity, agent, download, endpoints, events, health},
    app::App,
    compat,
    http::{body, causality, compression, copies, trace},
    pages::{self, sign_in},
    scim,
};

/// Returns the routes of everything that a server serves over HTTP.
pub fn router(app: App) -> Router {
    let current = Router::new()
        .route("/health", get(health::health))
        .route("/sign-in/link", get(sign_in::link))
        .merge(endpoints(&app))
        .nest(scim::PATH, scim::router())
        .merge(pages::router(&app))
        .route("/ports/enter", get(crate::ports::enter::enter))
        .route("/agent/{file}", get(agent::archive))
        .route("/download/{file}", get(download::command))
        .layer(Extension(events::feed::Feed::default()))
        .layer(middleware::from_fn_with_state(app.clone(), causality::track))
        .layer(middleware::from_fn_with_state(
            compression::Compressor::new(),
            compression::compress,
        ))
        .layer(DefaultBodyLimit::max(body::MAX_BODY_SIZE))
        .layer(middleware::from_fn_with_state(app.clone(), copies::wait))
        .layer(middleware::from_fn_with_state(app.clone(), activity::record))
        .layer(middleware::from_fn_with_state(app.clone(), trace::trace))
        .with_state(app.clone())
        .merge(health::probes(app.health.clone()));
    compat::requests::with_old_names(current)
}
