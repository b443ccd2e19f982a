//! The example `registry` during an upgrade, over slow links.

#[expect(dead_code, reason = "the test passes its commands without `main`")]
#[path = "../../../examples/registry.rs"]
mod example;

use knot_core::prelude::*;
use serde_json::{Value, json};

use self::example::{Instance, Version, execute, list, v1::Service as Old, v2::Service as New};
use super::{fixture::until, slow_link::SlowLink};

const BYTES_PER_SECOND: u32 = 64_000;
/// The number of further services, which a joining node must fetch.
const OTHERS: usize = 100;

async fn ask<S: Version>(node: &Node, command: &str) -> String {
    execute::<S>(node, command).await.unwrap_or_else(|error| panic!("{command}: {error}"))
}

async fn edit<S: Version>(node: &Node, changes: &str) {
    for change in changes.split(", ") {
        ask::<S>(node, &format!("edit shop {change}")).await;
    }
}

fn listed<S: Version>(node: &Node) -> Value {
    list::<S>(&node.all::<S>(), &node.live::<Instance>()).parse().unwrap()
}

async fn converge(one: &Node, two: &Node) {
    until("the members are equal", || one.replica().root() == two.replica().root()).await;
}

#[tokio::test]
async fn the_registry_runs_in_two_versions_over_a_slow_link() {
    let root = tempfile::tempdir().unwrap();
    let links = [SlowLink::new(BYTES_PER_SECOND).await, SlowLink::new(BYTES_PER_SECOND).await];
    let at = |n: usize| links[n].carry(Node::at(root.path().join(n.to_string())));
    let one = at(0).with::<Old>().create().await.unwrap();
    for n in 0..OTHERS {
        ask::<Old>(&one, &format!("edit other-{n} route /{n}")).await;
    }
    edit::<Old>(&one, "route /cart, route /pay, allow anna, allow ben, release 7").await;
    ask::<Old>(&one, "up shop 127.0.0.1:81").await;

    // The newer version has every service when its join returns.
    let two = at(1).with::<New>().join(ask::<Old>(&one, "invite").await).await.unwrap();
    assert_eq!(two.all::<New>().list().len(), OTHERS + 1);
    edit::<New>(&two, "timeout 0 5, scope anna read, scope ben read").await;
    ask::<New>(&two, "up shop 127.0.0.1:82").await;
    assert!(execute::<New>(&two, "edit shop release 8").await.is_err());
    converge(&one, &two).await;

    // During a partition, the older version moves, changes and replaces items that the newer one edits.
    links.iter().for_each(|link| link.allow(0));
    edit::<Old>(&one, "move 1 0, weight 0 3, route /help, call anna, deny ben, allow ben").await;
    edit::<New>(&two, "timeout 1 60, call anna, scope ben admin").await;
    links.iter().for_each(|link| link.allow(u64::MAX));
    converge(&one, &two).await;
    let old = json!({
        "routes": [
            { "path": "/pay", "weight": 3 },
            { "path": "/cart", "weight": 1 },
            { "path": "/help", "weight": 1 },
        ],
        "clients": { "anna": { "calls": 2 }, "ben": { "calls": 0 } },
        "release": 7,
    });
    let new = json!({
        "routes": [
            { "path": "/pay", "weight": 3, "timeout": 60 },
            { "path": "/cart", "weight": 1, "timeout": 5 },
            { "path": "/help", "weight": 1, "timeout": 30 },
        ],
        "clients": { "anna": { "calls": 2, "scopes": ["read"] }, "ben": { "calls": 0, "scopes": [] } },
    });
    assert_eq!(listed::<Old>(&one)["services"]["shop"], old);
    assert_eq!(listed::<New>(&two)["services"]["shop"], new);
    let instance = |port: u16| json!({ "service": "shop", "address": format!("127.0.0.1:{port}") });
    let (both, second) = (json!([instance(81), instance(82)]), json!([instance(82)]));
    until("the older version lists both", || listed::<Old>(&one)["instances"] == both).await;
    until("the newer version lists both", || listed::<New>(&two)["instances"] == both).await;

    // The first member is upgraded. Its instance ends with it.
    let ticket = ask::<Old>(&one, "invite observers").await;
    converge(&one, &two).await;
    one.stop().await;
    until("the first instance ends", || listed::<New>(&two)["instances"] == second).await;
    let one = at(0).with::<New>().open().await.unwrap();
    assert_eq!(listed::<New>(&one)["services"]["shop"], new);

    // Both members have retired `release`, and still serve an observer that reads it.
    let observer = Observer::in_memory().with::<Old>().with_live::<Instance>();
    let observer = observer.join(ticket).await.unwrap();
    let observed = || list::<Old>(&observer.all(), &observer.live()).parse::<Value>().unwrap();
    assert_eq!(observed()["services"]["shop"], old);
    until("the observer lists the instance", || observed()["instances"] == second).await;
    edit::<New>(&two, "deny anna").await;
    ask::<New>(&two, "down shop 127.0.0.1:82").await;
    until("anna is denied", || observed()["services"]["shop"]["clients"]["anna"].is_null()).await;
    until("the second instance ends", || observed()["instances"][0].is_null()).await;
    tokio::join!(observer.stop(), one.stop(), two.stop());
}
