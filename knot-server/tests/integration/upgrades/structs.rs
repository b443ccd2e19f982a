//! Today's knot-core opens and merges the lists and maps of structs that `.ci/release-data` let each release write.

use knot_core::prelude::*;
use knot_test_support::{namespaces::Switch, wait::eventually};

use super::{has_keepers, releases, unpack};

// As in the second version of the example `registry`.
nested! { struct Route { path: Field<String>, weight: Field<u32> = 1, timeout: Field<u32> = 30 } }
nested! { struct Client { calls: Counter, scopes: Set<String> [RemovalWins] } }
entity! {
    struct Service("service") {
        routes: List<Nested<Route>>,
        clients: Map<String, Nested<Client>> [RemovalWins],
    }
    retired { release: Field<u32> [LargestWins] }
}

/// Returns the routes and the clients of the only service.
fn describe(node: &Node) -> String {
    let services = node.all::<Service>().list();
    let [shop] = &services[..] else { panic!("{} services", services.len()) };
    let routes =
        shop.routes.iter().map(|one| format!("{} {} {}", one.path, one.weight, one.timeout));
    let clients =
        shop.clients.iter().map(|(name, one)| format!("{name} {:?} {:?}", one.calls, one.scopes));
    routes.chain(clients).collect::<Vec<_>>().join(", ")
}

#[test]
fn the_structs_of_each_release_open_and_merge() {
    // The members know each other by fixed ports.
    let Some(_network) = Switch::enter() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for commit in releases().into_iter().filter(|commit| has_keepers(commit)) {
        let directory = tempfile::tempdir().unwrap();
        unpack(&commit, "registry", directory.path());
        let open = |name, address| {
            let node = Node::at(directory.path().join("registry").join(name)).with::<Service>();
            runtime.block_on(node.listen(address).open()).unwrap()
        };

        // The first version of the type has written this member. It knew neither timeouts nor scopes.
        let old = open("old", "127.0.0.1:7402");
        assert_eq!(describe(&old), r#"/a 7 5, /b 1 30, /c 1 30, anna 2 {"read"}"#);
        // An edit of today must reach the item that the other member has moved.
        let services = old.all::<Service>();
        let edit = services.edit("shop", |shop| shop.routes.get_mut(0).unwrap().timeout = 9);
        runtime.block_on(edit).unwrap();

        let new = open("new", "127.0.0.1:7401");
        for node in [&old, &new] {
            let merged = r#"/b 1 30, /c 1 30, /a 7 9, anna 3 {"read"}"#;
            eventually("the edits of both members", || (describe(node) == merged).then_some(()));
        }
        runtime.block_on(old.stop());
        runtime.block_on(new.stop());
    }
}
