//! Upgrades from each release: with the data that it wrote, and with its programs.

mod data;
mod programs;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Returns the directory with the files of a release.
fn release_files(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(commit)
}

/// Returns the commits of all releases.
fn releases() -> Vec<String> {
    let entries = fs::read_dir(release_files("")).unwrap().flatten();
    let directories = entries.filter(|entry| entry.path().is_dir());
    let commits: Vec<_> = directories.map(|one| one.file_name().into_string().unwrap()).collect();
    assert!(commits.len() >= 2, "{commits:?}");
    commits
}

/// Runs a command. Returns its stdout, or all its output if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    if output.status.success() { Ok(out) } else { Err(format!("{command:?}: {out}{errors}")) }
}
