//! Upgrades from each release: with the data that it wrote, and with its programs.

mod containers;
mod data;
mod observers;
mod programs;
mod rolling;
mod stopped;
mod structs;
mod version;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use knot_test_support::commands::outcome;

/// Returns the directory with the files of a release.
pub(crate) fn release_files(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(commit)
}

/// Returns the commits of all releases.
pub(crate) fn releases() -> Vec<String> {
    let entries = fs::read_dir(release_files("")).unwrap().flatten();
    let directories = entries.filter(|entry| entry.path().is_dir());
    let commits: Vec<_> = directories.map(|one| one.file_name().into_string().unwrap()).collect();
    assert!(commits.len() >= 2, "{commits:?}");
    commits
}

/// Returns whether a release has repositories, secrets, services and observers.
fn has_repositories(commit: &str) -> bool {
    !["0fe145f", "ff38aad"].contains(&commit)
}

/// Returns whether a release has kept systems, copies, the editor, confined tokens and erasure.
fn has_systems(commit: &str) -> bool {
    has_repositories(commit) && commit != "3b5c137"
}

/// Returns whether a release has keepers, addresses of services, journals and lists of structs.
fn has_keepers(commit: &str) -> bool {
    has_systems(commit) && commit != "31251c1"
}

/// Returns whether a release has recipes, unused volumes, and reviews that outlive their home.
fn has_recipes(commit: &str) -> bool {
    has_keepers(commit) && commit != "749dd5d"
}

/// Unpacks an archive of a release's data into a directory.
fn unpack(commit: &str, name: &str, directory: &Path) {
    let archive = release_files(commit).join(format!("data/{name}.tar.gz"));
    output(Command::new("tar").arg("-xzf").arg(archive).current_dir(directory)).unwrap();
}

/// Creates an image with a shell, on the engine at `host` or else on this machine's.
fn import_busybox(host: Option<&str>, name: &str) {
    let root = tempfile::tempdir().unwrap();
    let script = "mkdir bin && cp /bin/busybox bin && ln -s busybox bin/sh && ln -s busybox bin/cat \
                  && tar -c . | docker import - \"$0\"";
    let mut shell = Command::new("sh");
    shell.envs(host.map(|host| ("DOCKER_HOST", host)));
    output(shell.args(["-c", script, name]).current_dir(&root)).unwrap();
}

/// Runs a command. Returns its stdout, or all its output if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    outcome(command.stdin(Stdio::null()).output().unwrap())
        .map_err(|all| format!("{command:?}: {all}"))
}
