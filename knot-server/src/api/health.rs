//! Health endpoints for supervisors and load balancers.

use axum::{Json, extract::State, http::StatusCode};
use serde::Serialize;

use super::servers;
use crate::access::{App, Reachability, Rights, permissions::Permission};
use knot_core::{
    id::ServerId,
    model::{ProviderTrust, User},
    replica::Doc,
};

/// `GET /livez`: 200 while the process responds.
pub(super) async fn live() -> &'static str {
    "live\n"
}

/// `GET /readyz`: 200, or 503 while the server drains or waits after a restore. A server
/// without reachable peers stays ready.
pub(super) async fn ready(State(app): State<App>) -> (StatusCode, String) {
    match not_ready(&app) {
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        None => (StatusCode::OK, "ready\n".to_owned()),
    }
}

/// Returns why load balancers should avoid this server, if they should.
fn not_ready(app: &App) -> Option<&'static str> {
    let draining = app.drain.is_cancelled().then_some("draining");
    draining.or(app.restored.check(None).is_err().then_some("restored"))
}

/// The server's state. Anyone can read it without signing in, so it names no servers.
#[derive(Serialize)]
pub(super) struct Health {
    status: &'static str,
    version: &'static str,
    servers: usize,
    servers_reachable: usize,
    /// Whether anybody can manage users. If not, `knot-server admin` creates an admin.
    has_admin: bool,
}

/// `GET /health`: the state for operators, with the number of members that this server can reach.
pub(super) async fn health(State(app): State<App>) -> Json<Health> {
    let servers = servers::all(&app);
    let reachable = servers
        .iter()
        .filter(|server| app.reachability(ServerId(server.id().uuid())) == Reachability::Reachable);
    let is_admin = |user: &Doc<User>| {
        let provider = user.provider.and_then(|provider| app.replica.get(provider));
        let second_factor = user.has_second_factor()
            || provider.is_some_and(|one| one.trusted_with.contains(&ProviderTrust::SecondFactor));
        let permissions = Rights::of(&app.replica, user).permissions(second_factor);
        user.disabled.is_empty() && permissions.contains(Permission::Users)
    };
    Json(Health {
        status: not_ready(&app).unwrap_or("ready"),
        version: env!("CARGO_PKG_VERSION"),
        servers_reachable: reachable.count(),
        servers: servers.len(),
        has_admin: app.replica.list().iter().any(is_admin),
    })
}
