//! Today's programs give the results that each release has recorded. `tests/transcripts` plays and compares them.

use std::{path::Path, process::Command, thread};

use knot_test_support::{
    budget,
    engine::{have_privileges, have_programs},
};

use super::of_each_release;

/// Runs a program of `tests/transcripts`, and fails with its output.
fn run(program: &str, arguments: &[&Path]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let mut python = Command::new("python3");
    let output = python.arg(directory.join(program)).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn each_transcript_has_the_same_results_today() {
    if !have_privileges() || !have_programs(&["python3", "curl", "ip"]) {
        return;
    }
    let mut transcripts = of_each_release("transcript.jsonl");
    // Releases before 0.2.0 have none.
    transcripts.retain(|file| file.exists());
    assert!(transcripts.len() >= 2, "{transcripts:?}");
    budget::take_servers(transcripts.len());
    let server = Path::new(crate::SERVER);
    thread::scope(|scope| {
        for release in transcripts.iter().map(|file| file.parent().unwrap()) {
            scope.spawn(move || run("transcript.py", &[Path::new("replay"), server, release]));
        }
    });
}

#[test]
fn the_comparison_passes_only_additions_and_explained_differences() {
    if have_programs(&["python3"]) {
        run("comparison_test.py", &[]);
    }
}
