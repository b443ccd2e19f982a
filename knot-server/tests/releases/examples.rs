//! The examples of each release of knot-core, against today's code. Written by `.ci/release-interfaces`.

#[path = "0fe145f/examples/convergence_test.rs"]
mod convergence_test_of_0fe145f;

#[test]
fn convergence_test_of_0fe145f_runs() {
    convergence_test_of_0fe145f::main().unwrap();
}

#[path = "0fe145f/examples/one_replica.rs"]
mod one_replica_of_0fe145f;

#[test]
fn one_replica_of_0fe145f_runs() {
    one_replica_of_0fe145f::main().unwrap();
}

#[path = "0fe145f/examples/own_kinds.rs"]
mod own_kinds_of_0fe145f;

#[test]
fn own_kinds_of_0fe145f_runs() {
    own_kinds_of_0fe145f::main().unwrap();
}

#[path = "0fe145f/examples/two_nodes.rs"]
mod two_nodes_of_0fe145f;

#[test]
fn two_nodes_of_0fe145f_runs() {
    two_nodes_of_0fe145f::main().unwrap();
}

#[path = "31251c1/examples/convergence_test.rs"]
mod convergence_test_of_31251c1;

#[test]
fn convergence_test_of_31251c1_runs() {
    convergence_test_of_31251c1::main().unwrap();
}

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "31251c1/examples/first.rs"]
mod first_of_31251c1;

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "31251c1/examples/flags.rs"]
mod flags_of_31251c1;

#[path = "31251c1/examples/one_replica.rs"]
mod one_replica_of_31251c1;

#[test]
fn one_replica_of_31251c1_runs() {
    one_replica_of_31251c1::main().unwrap();
}

#[path = "31251c1/examples/own_kinds.rs"]
mod own_kinds_of_31251c1;

#[test]
fn own_kinds_of_31251c1_runs() {
    own_kinds_of_31251c1::main().unwrap();
}

#[path = "31251c1/examples/two_nodes.rs"]
mod two_nodes_of_31251c1;

#[test]
fn two_nodes_of_31251c1_runs() {
    two_nodes_of_31251c1::main().unwrap();
}

#[path = "3b5c137/examples/convergence_test.rs"]
mod convergence_test_of_3b5c137;

#[test]
fn convergence_test_of_3b5c137_runs() {
    convergence_test_of_3b5c137::main().unwrap();
}

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "3b5c137/examples/first.rs"]
mod first_of_3b5c137;

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "3b5c137/examples/flags.rs"]
mod flags_of_3b5c137;

#[path = "3b5c137/examples/one_replica.rs"]
mod one_replica_of_3b5c137;

#[test]
fn one_replica_of_3b5c137_runs() {
    one_replica_of_3b5c137::main().unwrap();
}

#[path = "3b5c137/examples/own_kinds.rs"]
mod own_kinds_of_3b5c137;

#[test]
fn own_kinds_of_3b5c137_runs() {
    own_kinds_of_3b5c137::main().unwrap();
}

#[path = "3b5c137/examples/two_nodes.rs"]
mod two_nodes_of_3b5c137;

#[test]
fn two_nodes_of_3b5c137_runs() {
    two_nodes_of_3b5c137::main().unwrap();
}

#[path = "749dd5d/examples/convergence_test.rs"]
mod convergence_test_of_749dd5d;

#[test]
fn convergence_test_of_749dd5d_runs() {
    convergence_test_of_749dd5d::main().unwrap();
}

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "749dd5d/examples/first.rs"]
mod first_of_749dd5d;

#[expect(dead_code, reason = "it runs until a user ends it")]
#[path = "749dd5d/examples/flags.rs"]
mod flags_of_749dd5d;

#[path = "749dd5d/examples/one_replica.rs"]
mod one_replica_of_749dd5d;

#[test]
fn one_replica_of_749dd5d_runs() {
    one_replica_of_749dd5d::main().unwrap();
}

#[path = "749dd5d/examples/own_kinds.rs"]
mod own_kinds_of_749dd5d;

#[test]
fn own_kinds_of_749dd5d_runs() {
    own_kinds_of_749dd5d::main().unwrap();
}

#[path = "749dd5d/examples/two_nodes.rs"]
mod two_nodes_of_749dd5d;

#[test]
fn two_nodes_of_749dd5d_runs() {
    two_nodes_of_749dd5d::main().unwrap();
}

#[path = "ff38aad/examples/convergence_test.rs"]
mod convergence_test_of_ff38aad;

#[test]
fn convergence_test_of_ff38aad_runs() {
    convergence_test_of_ff38aad::main().unwrap();
}

#[path = "ff38aad/examples/one_replica.rs"]
mod one_replica_of_ff38aad;

#[test]
fn one_replica_of_ff38aad_runs() {
    one_replica_of_ff38aad::main().unwrap();
}

#[path = "ff38aad/examples/own_kinds.rs"]
mod own_kinds_of_ff38aad;

#[test]
fn own_kinds_of_ff38aad_runs() {
    own_kinds_of_ff38aad::main().unwrap();
}

#[path = "ff38aad/examples/two_nodes.rs"]
mod two_nodes_of_ff38aad;

#[test]
fn two_nodes_of_ff38aad_runs() {
    two_nodes_of_ff38aad::main().unwrap();
}
