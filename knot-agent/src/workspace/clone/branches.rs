//! Finds the branch that a new clone must be on, if the user has named a page of the git host.

use std::path::Path;

use knot_input::repository::reference;

use crate::{script::Error, workspace::git::Git};

/// The beginning of the refs of the host's branches.
const REMOTE: &str = "refs/remotes/origin/";

pub(super) enum Found<'a> {
    Branch(&'a str),
    Tag(&'a str),
}

/// Returns the longest branch or tag with which `text` begins, and in which the rest of `text` is a path. So a
/// mistyped `fix/it` does not open the branch `fix`.
pub(super) async fn find<'a>(git: &Git, clone: &Path, text: &'a str) -> Option<Found<'a>> {
    let mut name = text;
    loop {
        let path = text.get(name.len()..)?.trim_start_matches('/');
        for (directory, found) in [(REMOTE, Found::Branch(name)), ("refs/tags/", Found::Tag(name))]
        {
            let object = format!("{directory}{name}:{path}");
            let arguments = ["rev-parse", "--verify", "--quiet", object.as_str()];
            if git.query(clone, &arguments).await.is_some() {
                return Some(found);
            }
        }
        name = name.rsplit_once('/')?.0;
    }
}

/// Returns the branch of the pull request that was just fetched: the only one at its commit, except for the default
/// branch. git knows no other link between them. A pull request from a fork has no branch here.
pub(super) async fn of_fetched(git: &Git, clone: &Path) -> Option<String> {
    let arguments =
        ["for-each-ref", "--points-at=FETCH_HEAD", "--format=%(refname) %(symref)", REMOTE];
    let list = git.query(clone, &arguments).await?;
    let refs = Vec::from_iter(list.lines().filter_map(|line| line.split_once(' ')));
    // `origin/HEAD` leads to the default branch.
    let is_default = |name: &str| refs.iter().any(|(_, target)| *target == name);
    let mut others = refs.iter().filter(|(name, target)| target.is_empty() && !is_default(name));
    match (others.next(), others.next()) {
        (Some((name, _)), None) => {
            name.strip_prefix(REMOTE).filter(|name| reference(name).is_ok()).map(str::to_owned)
        }
        _ => None,
    }
}

/// Checks out a branch of the host, so that a plain `git push` updates it.
pub(super) async fn track(git: &Git, clone: &Path, branch: &str) -> Result<(), Error> {
    let upstream = format!("{REMOTE}{branch}");
    git.run(clone, &["checkout", "-B", branch, "--track", upstream.as_str(), "--"]).await
}
