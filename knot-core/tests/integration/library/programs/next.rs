//! A newer version of the example `flags`, with the same handlers. Rules have `region`, and have retired `note`.

#[path = "../../../../examples/flags/routes.rs"]
#[allow(clippy::duplicate_mod, reason = "the handlers are compiled for each version of the types")]
#[allow(dead_code, reason = "this version runs no observer")]
mod routes;

use std::{net::SocketAddr, path::Path};

use knot_core::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

nested! {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Rule { name: Field<String>, serve: Field<String>, region: Field<String> }
    retired { note: Field<String> }
}
entity! {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Flag("flag") { on: Field<bool>, rules: List<Nested<Rule>> [Key(name)] }
}
nested! { #[derive(Serialize)] struct Tenant { quota: Counter, calls: Counter } }
entity! { #[derive(Serialize)] struct Usage("usage") { tenants: Map<String, Nested<Tenant>> } }

/// Runs a member until the test ends, and returns the address of its API.
pub(super) async fn join(
    directory: &Path,
    listen: SocketAddr,
    advertise: SocketAddr,
    ticket: &str,
) -> SocketAddr {
    let node = Node::at(directory).with::<Flag>().with::<Usage>();
    let node = node.listen(listen).advertise(advertise).join(ticket).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes::member(node)).into_future());
    address
}
