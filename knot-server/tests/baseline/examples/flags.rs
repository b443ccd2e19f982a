//! A feature-flag service with an HTTP API, quotas for tenants and an audit view. Its handlers are in `flags/routes.rs`.
//!
//! `flags init` creates a cluster, and prints two tickets. With `JOIN=TICKET` the program is a further member, and with
//! `OBSERVE=TICKET` an observer. `DATA` names its directory, `HTTP` the address of the API, and `LISTEN` and `ADVERTISE`
//! those for other members.

#[path = "flags/routes.rs"]
mod routes;

use std::env::{args, var};

use knot_core::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

nested! {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Rule { name: Field<String>, serve: Field<String>, #[serde(default)] note: Field<String> }
}
entity! {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Flag("flag") { on: Field<bool>, rules: List<Nested<Rule>> [Key(name)] }
}

// Counts have a document of their own. In the flag, each call would change its `ETag` and fill its audit view.
nested! { #[derive(Serialize)] struct Tenant { quota: Counter, calls: Counter } }
entity! { #[derive(Serialize)] struct Usage("usage") { tenants: Map<String, Nested<Tenant>> } }

async fn start_member(directory: String) -> Result<Node, Error> {
    let listen = var("LISTEN").unwrap_or("127.0.0.1:0".to_owned());
    let mut node = Node::at(directory).with::<Flag>().with::<Usage>().listen(listen);
    if let Ok(address) = var("ADVERTISE") {
        node = node.advertise(address);
    }
    match var("JOIN") {
        Ok(ticket) => node.join(ticket).await,
        Err(_) if args().any(|word| word == "init") => {
            let node = node.create().await?;
            println!("JOIN={}", node.invite_reusable().await?);
            println!("OBSERVE={}", node.invite_observer().of::<Flag>().await?);
            Ok(node)
        }
        Err(_) => node.open().await,
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = var("DATA").unwrap_or("data".to_owned());
    let address = var("HTTP").unwrap_or("127.0.0.1:8080".to_owned());
    let listener = TcpListener::bind(&address).await.map_err(|error| {
        format!("cannot listen on {address}: {error}; set HTTP to a free HOST:PORT")
    })?;
    let api = match var("OBSERVE") {
        Ok(ticket) => routes::observer(Observer::at(directory).with::<Flag>().join(ticket).await?),
        Err(_) => routes::member(start_member(directory).await?),
    };
    println!("listening on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, api).await?)
}
