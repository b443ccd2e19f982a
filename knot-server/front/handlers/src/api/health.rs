//! Health endpoints for supervisors and load balancers.

use axum::{
    Json, Router,
    extract::{RawQuery, State},
    http::StatusCode,
    routing::get,
};
use knot_core::{
    clock::Timestamp,
    id::ServerId,
    model::{ProviderTrust, User},
    replica::Doc,
};
use knot_server_monitoring::health::{Check, Fault, Health};
use knot_server_state::{
    access::Rights,
    app::{App, Reachability, cluster},
    auth::roles::Permission,
    problem::{Code, Problem},
};
use serde::Serialize;

/// Returns the routes for probes. `/livez` returns 200 while the process responds.
pub fn probes(health: Health) -> Router {
    Router::new().route("/livez", get("live\n")).route("/readyz", get(ready)).with_state(health)
}

/// Returns the routes of a server that does not have its data yet. With 401 or 404, users would
/// doubt their passwords, and programs would create things again.
pub fn unavailable() -> Router {
    let health = Health::from(Fault::Rebuilding);
    let detail =
        "this server is rebuilding its database, or waits for it: wait, or use another server";
    probes(health).fallback(async move || Problem {
        retry_after: Some(5),
        ..Problem::new(Code::Rebuilding, detail)
    })
}

/// `GET /readyz`: 200 or 503. With `?verbose`, it also lists each check.
async fn ready(State(health): State<Health>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let readiness = health.readiness();
    let mut text = format!("{}\n", readiness.summary());
    if query.is_some_and(|query| query.contains("verbose")) {
        for check in Check::ALL {
            let stall = health.stall().filter(|_| check == Check::Store);
            let reason = stall.or_else(|| readiness.faults.get(&check).map(Fault::to_string));
            let result = reason.map(|reason| format!("failed: this server {reason}"));
            text += &format!("{}: {}\n", check.name(), result.as_deref().unwrap_or("ok"));
        }
    }
    (if readiness.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text)
}

/// The server's state. Anyone can read it without signing in, so it names no servers.
#[derive(Serialize)]
pub struct Summary {
    status: &'static str,
    version: &'static str,
    servers: usize,
    servers_reachable: usize,
    /// Whether anybody can manage users. If not, `knot-server admin` creates an admin.
    has_admin: bool,
}

/// `GET /health`: the state for operators, with the number of members that this server can reach.
pub async fn health(State(app): State<App>) -> Json<Summary> {
    let servers = cluster::members(&app);
    let reachable = servers
        .iter()
        .filter(|server| app.reachability(ServerId(server.id().uuid())) == Reachability::Reachable);
    let is_admin = |user: &Doc<User>| {
        let provider = user.provider.and_then(|provider| app.replica.get(provider));
        let second_factor = user.totp_secret().is_some()
            || user.valid_passkeys().any(|(_, key)| !key.restriction.has_expired(Timestamp::now()))
            || provider.is_some_and(|one| one.trusted_with.contains(&ProviderTrust::SecondFactor));
        let permissions = Rights::of(&app.replica, user).permissions(second_factor);
        user.disabled.is_empty() && permissions.contains(Permission::Users)
    };
    let oldest_first = app.replica.shared_index(|_: &Doc<User>| [()]);
    Json(Summary {
        status: app.health.readiness().summary(),
        version: env!("CARGO_PKG_VERSION"),
        servers_reachable: reachable.count(),
        servers: servers.len(),
        // The oldest users usually include one.
        has_admin: oldest_first.all().iter().any(|(_, user)| is_admin(&user)),
    })
}
