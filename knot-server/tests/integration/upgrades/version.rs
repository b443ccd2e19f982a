//! Each release has a version number of its own. Otherwise, `doctor` and package managers cannot tell releases apart.

use std::{collections::BTreeSet, fs, process::Command};

use super::{release_files, releases};

/// The number that the first three releases share.
const SHARED: [u32; 3] = [0, 1, 0];

fn parse(version: &str) -> Vec<u32> {
    version.trim().split('.').map(|number| number.parse().unwrap()).collect()
}

#[test]
fn the_version_is_higher_than_that_of_every_release() {
    let (today, mut seen) = (parse(env!("CARGO_PKG_VERSION")), BTreeSet::new());
    for file in releases().iter().map(|commit| release_files(commit).join("version.txt")) {
        let released = parse(&fs::read_to_string(&file).unwrap());
        assert!(today > released, "raise the version in Cargo.toml above {}", file.display());
        assert!(released == SHARED || seen.insert(released), "{} is not unique", file.display());
    }
}

#[test]
fn the_server_prints_its_number_and_a_commit_of_this_repository() {
    let printed = Command::new(crate::SERVER).arg("--version").output().unwrap().stdout;
    let printed = String::from_utf8(printed).unwrap();
    let commit = printed.strip_prefix(concat!("knot-server ", env!("CARGO_PKG_VERSION"), " ("));
    let commit = commit.and_then(|rest| rest.strip_suffix(")\n")).expect(&printed);
    let exists = |name: &str| {
        let git = Command::new("git").args(["cat-file", "commit", name]).output();
        git.is_ok_and(|output| output.status.success())
    };
    // A source archive has no repository to ask.
    assert!(commit.len() == 7 && exists(commit) == exists("HEAD"), "{printed}");
}
