//! The table of routes, with a file for each area.
//!
//! An entry has the facts that several parts of knot need. The router, the OpenAPI description, the
//! activity log, confined tokens, lists, a server with a full disk and the `knot` command all read
//! them here. [`Route`] has a method for each fact.

mod account;
mod cluster;
mod entry;
pub mod outside;
mod route;
mod spaces;
mod ssh;
mod templates;
#[cfg(test)]
mod tests;
mod users;
mod volumes;

use std::{collections::HashMap, sync::LazyLock};

pub use self::{
    account::*,
    cluster::*,
    entry::{Entry, Target},
    route::{Action, ActionKind, List, Method, Need, PREFIX, Route},
    spaces::*,
    ssh::*,
    templates::*,
    users::*,
    volumes::*,
};

const ALL: &[&[&Route]] =
    &[account::ALL, cluster::ALL, spaces::ALL, ssh::ALL, templates::ALL, users::ALL, volumes::ALL];

/// Returns the routes of the API.
pub fn api() -> impl Iterator<Item = &'static Route> {
    ALL.iter().copied().flatten().copied()
}

fn all() -> impl Iterator<Item = &'static Route> {
    api().chain(outside::ALL)
}

/// Returns the route that a router has matched. `pattern` is a path such as `/api/v1/users/{user}`.
pub fn find(method: &str, pattern: &str) -> Option<&'static Route> {
    static BY_PATTERN: LazyLock<HashMap<(&str, &str), &Route>> =
        LazyLock::new(|| all().map(|route| ((route.method.as_str(), route.path), route)).collect());
    BY_PATTERN.get(&(method, pattern)).copied()
}

/// Returns the action with this name, if a route has it.
pub fn action(name: &str) -> Option<Action> {
    static BY_NAME: LazyLock<HashMap<&str, Action>> = LazyLock::new(|| {
        all().filter_map(|route| route.action).map(|action| (action.name, action)).collect()
    });
    BY_NAME.get(name).copied()
}

/// Returns the route that undeletes a document of this kind, if there is one.
pub fn undelete(kind: &str) -> Option<Entry<1>> {
    match kind {
        "space" => Some(UNDELETE_SPACE),
        "template" => Some(UNDELETE_TEMPLATE),
        "user" => Some(UNDELETE_USER),
        _ => None,
    }
}

/// Returns what a request needs from the database, before a router has matched it. `path` contains
/// values, as in `/api/v1/users/anna`. If no route fits, the method decides.
pub fn need(method: &str, path: &str) -> Need {
    static UNUSUAL: LazyLock<Vec<&Route>> =
        LazyLock::new(|| all().filter(|route| route.need.is_some()).collect());
    let route = UNUSUAL.iter().find(|route| route.matches(method, path));
    route.and_then(|route| route.need).unwrap_or(match method {
        "GET" | "HEAD" | "OPTIONS" | "TRACE" => Need::Nothing,
        "DELETE" => Need::Removal,
        _ => Need::Change,
    })
}
