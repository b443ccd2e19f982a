//! The examples of the last release of knot-core, against today's code. Written by `.ci/release-interfaces`.

#[path = "examples/convergence_test.rs"]
mod convergence_test;

#[test]
fn convergence_test_runs() {
    convergence_test::main().unwrap();
}

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "examples/first.rs"]
mod first;

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "examples/flags.rs"]
mod flags;

#[path = "examples/one_replica.rs"]
mod one_replica;

#[test]
fn one_replica_runs() {
    one_replica::main().unwrap();
}

#[path = "examples/own_kinds.rs"]
mod own_kinds;

#[test]
fn own_kinds_runs() {
    own_kinds::main().unwrap();
}

#[path = "examples/two_nodes.rs"]
mod two_nodes;

#[test]
fn two_nodes_runs() {
    two_nodes::main().unwrap();
}
