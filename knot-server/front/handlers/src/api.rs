//! The HTTP API, version 1, under `/api/v1`, with a module for each resource.
//!
//! Handlers only read and write the replica. To start or stop a space, they write its desired
//! state, and its home acts on it. [`access`](knot_server_state::access) identifies callers and decides who may do
//! what. [`knot_server_views`] builds the responses.
//!
//! [`knot_api::routes`] declares the routes. Each module begins with `handlers!`, which names and
//! describes the function that serves each of its routes.

mod account;
pub mod activity;
mod authorities;
mod bridge;
pub mod certificates;
mod cluster_backups;
mod description;
pub mod download;
mod editor;
mod endpoint;
pub mod events;
pub mod exec;
mod files;
mod groups;
pub mod health;
mod host_policy;
mod keys;
mod lasting;
mod limits;
mod notifications;
mod offers;
mod ports;
mod providers;
mod roles;
mod secrets;
mod servers;
mod sign_in;
mod spaces;
mod ssh;
mod templates;
mod terminals;
mod undelete;
mod users;
mod variables;
mod volumes;
mod websocket;
mod write_policy;

use std::sync::LazyLock;

use axum::{Router, http::header, routing::get};
use knot_server_state::{
    app::App,
    problem::{Code, Problem},
};

use self::endpoint::{Endpoint, handlers};

pub use health::unavailable;

handlers! {
    mod account, activity, authorities, cluster_backups, editor, events, exec, files, groups,
        host_policy, keys, lasting, limits, notifications, offers, ports, providers, roles, secrets,
        servers, sign_in, spaces, ssh, templates, terminals, undelete, users, variables, volumes,
        write_policy;
}

fn all() -> Vec<Endpoint> {
    let mut all = Vec::new();
    register(&mut all);
    all
}

/// Returns the routes under `/api/v1`.
pub fn endpoints() -> Router<App> {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| openapi().to_pretty_json().unwrap_or_default());
    let description = get(async || ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str()));
    // With complete paths: axum's `nest` would give each request a new URI.
    all()
        .into_iter()
        .fold(Router::new(), |api, one| api.route(one.route.path, one.handler))
        .route("/api/v1/openapi.json", description)
        .route("/api/v1/{*path}", axum::routing::any(no_such_path))
        .method_not_allowed_fallback(no_such_method)
}

/// Responds to paths that do not exist.
async fn no_such_path() -> Problem {
    Problem::new(Code::NotFound, "no such path: see /api/v1/openapi.json")
}

/// Responds to methods that a path does not support.
async fn no_such_method() -> Problem {
    Problem::new(
        Code::MethodNotAllowed,
        "this path does not support this method: see /api/v1/openapi.json",
    )
}

/// Returns the OpenAPI description of the API; `docs/src/openapi.json` is a copy of it.
pub fn openapi() -> utoipa::openapi::OpenApi {
    description::of(&all())
}

#[cfg(test)]
mod tests {
    use knot_api::routes::{self, Method};

    use super::*;

    #[test]
    fn every_route_has_one_handler() {
        let all = all();
        for route in routes::api() {
            let handlers = all.iter().filter(|endpoint| endpoint.route == route).count();
            assert_eq!(handlers, 1, "name {route} in one `handlers!`");
        }
        assert_eq!(all.len(), routes::api().count(), "add the new area to `routes::ALL`");
    }

    #[test]
    fn every_change_has_a_name_in_the_activity_log() {
        for Endpoint { route, operation, .. } in all() {
            let enters = operation().responses.responses.contains_key("101");
            let only_reads = route.method == Method::Get && !enters;
            assert!(only_reads || route.action.is_some(), "give {route} an action");
        }
    }
}
