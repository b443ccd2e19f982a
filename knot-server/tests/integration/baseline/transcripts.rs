//! Today's programs give the results that the last release has recorded. `tests/transcripts` plays and compares them.

use std::{path::Path, process::Command};

use knot_test_support::{
    budget,
    engine::{have_privileges, have_programs},
};

/// Runs a program of `tests/transcripts`, and fails with its output.
fn run(program: &str, arguments: &[&str]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let mut python = Command::new("python3");
    let output = python.arg(directory.join(program)).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "slow, often"]
fn the_transcript_has_the_same_results_today() {
    if !have_privileges() || !have_programs(&["python3", "curl", "ip"]) {
        return;
    }
    budget::take_servers(1);
    run("transcript.py", &["replay", crate::SERVER]);
}

#[test]
fn the_comparison_passes_only_additions() {
    if have_programs(&["python3"]) {
        run("comparison_test.py", &[]);
    }
}
