//! Finds the commit that `--version` shows, and passes it to the compiler as `KNOT_COMMIT`.

use std::{env, path::Path, process::Command};

/// Names the commit instead of git. With a fixed value, a new commit rebuilds nothing.
const VARIABLE: &str = "KNOT_COMMIT";
/// `git archive` replaces the placeholder in this file with the commit.
const ARCHIVED: &str = include_str!("commit.txt");
/// The number of digits with which releases are named.
const DIGITS: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let named = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = named.or_else(|| shorten(ARCHIVED)).or_else(checked_out);
    println!("cargo::rustc-env={VARIABLE}={}", commit.as_deref().unwrap_or("unknown commit"));
}

fn checked_out() -> Option<String> {
    let commit = shorten(&git(&["rev-parse", "HEAD"])?)?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // A packed branch has no file, but the log of `HEAD` still grows with each commit.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // cargo would treat a missing file as changed in every build.
        let file = git(&["rev-parse", "--git-path", name]).filter(|file| Path::new(file).exists());
        file.inspect(|file| println!("cargo::rerun-if-changed={file}"));
    }
    Some(commit)
}

/// Returns the first digits of a commit's id; `None` for any other text.
fn shorten(id: &str) -> Option<String> {
    let digits = id.get(..DIGITS)?;
    digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| digits.to_owned())
}

/// Returns the output of git; `None` if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
