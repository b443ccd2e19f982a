//! Tells a proxy on the same machine for which host names it may get certificates.

use axum::{
    extract::State,
    http::{StatusCode, request::Parts},
};
use knot_server_http::ports::check::named_port;
use knot_server_state::app::App;
use knot_server_views::ports::is_in_use;

/// `GET /ports/check?domain=NAME`: succeeds for the editor of a space, and for a port that is named, shared or listens.
/// If any port would do, a stranger could use up the certificates of a week.
pub async fn check(State(app): State<App>, parts: Parts) -> StatusCode {
    match named_port(&app, &parts).await {
        Some((space, port)) if port == 0 || is_in_use(&app, &space, port).await => StatusCode::OK,
        _ => StatusCode::NOT_FOUND,
    }
}
