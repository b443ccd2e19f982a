//! Clones the submodules of a checkout. One that has files is the user's, and stays as it is.

use std::{fs, path::Path};

use knot_protocol::agent::workspace::line;
use serde::{Deserialize, Serialize};

use super::joined;
use crate::{
    script::Error,
    workspace::{checkout, git::Git},
};

/// How deep submodules may be nested. A repository can be its own submodule.
const MAX_DEPTH: usize = 16;
/// Maximum number of submodules that a problem names.
const MAX_NAMED: usize = 3;
/// Maximum length of a failure in the record, in characters.
const MAX_FAILURE_LEN: usize = 600;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Submodule {
    /// The directory of the repository that has it; empty for the checkout itself.
    parent: String,
    /// Its path in that repository.
    path: String,
    /// Number of submodules above it.
    depth: usize,
    /// Why its last clone has failed; `None` before the first one.
    failure: Option<String>,
}

impl Submodule {
    /// Returns the submodules of a repository in the checkout.
    pub(super) fn all_of(root: &Path, parent: &str) -> Vec<Self> {
        let list = checkout::read(root, &joined(parent, ".gitmodules")).ok().flatten();
        let list = String::from_utf8_lossy(&list.unwrap_or_default()).into_owned();
        let settings = list.lines().filter_map(|line| line.split_once('='));
        let paths = settings.filter(|(key, _)| key.trim().eq_ignore_ascii_case("path"));
        let paths = paths.map(|(_, path)| path.trim().trim_matches('"').to_owned());
        paths.map(|path| Self { parent: parent.to_owned(), path, ..Self::default() }).collect()
    }

    pub(super) fn children(&self, root: &Path) -> Vec<Self> {
        let depth = self.depth.saturating_add(1);
        let all = Self::all_of(root, &self.directory()).into_iter();
        all.filter(|_| depth < MAX_DEPTH).map(|child| Self { depth, ..child }).collect()
    }

    /// Returns its path in the checkout.
    pub(super) fn directory(&self) -> String {
        joined(&self.parent, &self.path)
    }

    /// Returns whether its directory exists, and has no files yet. `.gitmodules` often lists submodules
    /// that were removed long ago.
    pub(super) fn is_empty(&self, root: &Path) -> bool {
        let entries = checkout::inside(root, &self.directory()).and_then(fs::read_dir);
        entries.is_ok_and(|entries| entries.flatten().all(|entry| entry.file_name() == ".git"))
    }

    /// Clones it. Only the first attempt initialises it, so git skips one that the user has deinitialised.
    pub(super) async fn update(&self, git: &Git, root: &Path) -> Result<(), Error> {
        let parent = root.join(&self.parent);
        let command = |name| ["--literal-pathspecs", "submodule", name, "--", self.path.as_str()];
        if self.failure.is_none() {
            git.run(&parent, &command("init")).await?;
        }
        git.run(&parent, &command("update")).await
    }

    pub(super) fn failed(self, error: &Error) -> Self {
        Self { failure: Some(line(&error.to_string(), MAX_FAILURE_LEN)), ..self }
    }
}

/// Returns the problem about those of the submodules that are still empty.
pub(super) fn problem(failed: &[Submodule], root: &Path) -> Option<String> {
    let empty = Vec::from_iter(failed.iter().filter(|module| module.is_empty(root)));
    let failure = empty.iter().find_map(|module| module.failure.as_ref())?;
    let mut names = Vec::from_iter(empty.iter().take(MAX_NAMED).map(|module| module.directory()));
    names
        .extend((empty.len() > MAX_NAMED).then(|| format!("and {} more", empty.len() - MAX_NAMED)));
    Some(format!(
        "submodules are missing ({}): git {failure}; then restart or rebuild the space, or run \
         `git submodule update --init --recursive`",
        names.join(", ")
    ))
}
