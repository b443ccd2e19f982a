//! The extras of a checkout: its submodules, and its files in Git LFS. A clone succeeds without them.
//!
//! A record in `.git` says what the clone has left out. Each later builder and each start of the space
//! fetches that, because credentials and images change. Only the space reports what is still missing.

mod lfs;
mod submodules;

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

use serde::{Deserialize, Serialize};

use self::{lfs::LargeFiles, submodules::Submodule};
use super::{
    Workspace, checkout,
    git::{Git, LIMIT},
    journal::Journal,
    runner::Runner,
};
use crate::script::Error;

/// The record's file in `.git`. A checkout without extras has none.
const RECORD: &str = "knot-extras.json";
/// The name of the step that fetches extras.
const STEP: &str = "fetch";

/// The record. The space's user can write it, so it decides nothing but the arguments of that user's git.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Extras {
    /// The submodules that have failed.
    submodules: Vec<Submodule>,
    /// The files in Git LFS, for each repository in the checkout that has any.
    large_files: Vec<LargeFiles>,
}

/// Fetches what an earlier clone has left out.
pub(crate) async fn fetch_missing(runner: &Runner, url: &str, root: &Path) {
    Extras::read(root).retry(&Git::new(runner, url, LIMIT).in_checkout(root), root).await;
}

impl Workspace {
    /// Reports the extras that the checkout lacks. Unless it `is_new`, tries to fetch them first.
    pub(super) async fn complete_checkout(&self, url: &str, root: &Path, is_new: bool) {
        let git_of = |runner: &Runner| Git::new(runner, url, LIMIT).in_checkout(root);
        let (mut extras, git) = (Extras::read(root), git_of(&Journal::runner(STEP, &self.shell)));
        if !is_new && extras.can_fetch(&git) {
            let git = git_of(&self.journal.begin(STEP, &self.shell));
            self.as_use(extras.retry(&git, root)).await;
            self.journal.end(STEP, !extras.can_fetch(&git));
        }
        for files in &extras.large_files {
            files.set_up(&git, root).await;
        }
        extras.problems(&git, root).into_iter().for_each(|problem| self.journal.problem(problem));
    }
}

impl Extras {
    /// Fetches the extras of a new clone, and records those that fail.
    ///
    /// `privilege` is dropped before git follows an address that the repository's files name: a stranger
    /// may have written it, and the signature of an SSH key opens every repository of its user.
    pub(super) async fn fetch(git: &Git, root: &Path, privilege: impl Sized) {
        let mut extras = Self::default();
        let names_server = fs::symlink_metadata(root.join(".lfsconfig")).is_ok();
        let privilege = (!names_server).then_some(privilege);
        extras.add_large_files(git, root, "").await;
        drop(privilege);
        extras.add_submodules(git, root, Submodule::all_of(root, "")).await;
        if extras != Self::default() {
            extras.store(git, root).await;
        }
    }

    pub(super) fn read(root: &Path) -> Self {
        let content = checkout::read(root, &format!(".git/{RECORD}")).ok().flatten();
        content.and_then(|content| serde_json::from_slice(&content).ok()).unwrap_or_default()
    }

    /// Returns what is missing, each with its cause and remedy.
    pub(super) fn problems(&self, git: &Git, root: &Path) -> Vec<String> {
        let large = self.large_files.iter().find_map(|files| files.problem(git, root));
        submodules::problem(&self.submodules, root).into_iter().chain(large).collect()
    }

    /// Returns whether something is missing that this image has the programs for.
    fn can_fetch(&self, git: &Git) -> bool {
        (!self.submodules.is_empty() && git.has_program("git"))
            || self.large_files.iter().any(|files| files.can_fetch(git))
    }

    async fn retry(&mut self, git: &Git, root: &Path) {
        if !self.can_fetch(git) {
            return;
        }
        for files in &mut self.large_files {
            files.fetch(git, root).await;
        }
        let failed = std::mem::take(&mut self.submodules);
        self.add_submodules(git, root, failed).await;
        self.store(git, root).await;
    }

    async fn add_large_files(&mut self, git: &Git, root: &Path, repository: &str) {
        if let Some(mut files) = LargeFiles::find(git, root, repository).await {
            files.fetch(git, root).await;
            self.large_files.push(files);
        }
    }

    /// Clones one submodule after the other, because git gives up all of them if one fails.
    async fn add_submodules(&mut self, git: &Git, root: &Path, mut left: Vec<Submodule>) {
        left.reverse();
        while let Some(module) = left.pop() {
            if !module.is_empty(root) {
                continue;
            }
            match module.update(git, root).await {
                // git has skipped it, as the repository or the user wants.
                Ok(()) if module.is_empty(root) => {}
                Ok(()) => {
                    self.add_large_files(git, root, &module.directory()).await;
                    left.extend(module.children(root).into_iter().rev());
                }
                Err(error) => {
                    self.submodules.push(module.failed(&error));
                    // The others would probably take as long.
                    if matches!(error, Error::TimedOut(..)) {
                        self.submodules.extend(left.drain(..).rev());
                    }
                }
            }
        }
    }

    async fn store(&self, git: &Git, root: &Path) {
        let write = || -> io::Result<()> {
            let path = checkout::inside(root, ".git")?.join(RECORD);
            let new = path.with_extension("new");
            // A new file follows no link of the user.
            let _ = fs::remove_file(&new);
            File::create_new(&new)?.write_all(&serde_json::to_vec(self)?)?;
            git.runner.shell.context.give(&new)?;
            fs::rename(new, path)
        };
        if let Err(error) = write() {
            let text = format!("cannot record missing submodules and LFS files in .git: {error}");
            git.runner.say(&text).await;
        }
    }
}

/// Returns a path in the checkout, from a repository's directory and a path in that repository.
fn joined(repository: &str, path: &str) -> String {
    Path::new(repository).join(path).display().to_string()
}
