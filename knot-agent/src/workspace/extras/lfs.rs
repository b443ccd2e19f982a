//! Replaces the pointers of Git LFS by their files. `git lfs pull` leaves files alone that the user has
//! changed.
//!
//! A pull request with a `.lfsconfig` gets no credential for LFS until its owner consents.
//!
//! Each start installs the hooks of LFS, and replaces none of the user's.

use std::{fs, path::Path};

use knot_protocol::agent::workspace::line;
use serde::{Deserialize, Serialize};

use super::joined;
use crate::{
    script::Error,
    workspace::{
        checkout,
        git::{Git, SKIP_SMUDGE},
    },
};

const PROGRAM: &str = "git-lfs";
/// How a pointer begins.
const POINTER_START: &[u8] = b"version https://git-lfs.github.com/spec/";
/// The size that every pointer stays below, in bytes.
const POINTER_LIMIT: u64 = 1_024;
/// Maximum number of files that the record names for one repository.
const MAX_SAMPLES: usize = 50;
/// Maximum length of a failure in the record, in characters.
const MAX_FAILURE_LEN: usize = 600;
/// Settings for one command. A builder must leave no filter or hook behind: they would fail each command of
/// git in a space whose image lacks the program.
const SETTINGS: [&str; 4] = [
    "filter.lfs.clean=git-lfs clean -- %f",
    "filter.lfs.smudge=git-lfs smudge -- %f",
    "filter.lfs.process=git-lfs filter-process",
    "core.hooksPath=/dev/null",
];
/// How to get the program.
const REMEDY: &str = "add git-lfs to the Dockerfile or as a Feature, or ask an admin to add it to the \
                      template's image, and rebuild the space";

/// The files of one repository that are in Git LFS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LargeFiles {
    /// The repository's directory; empty for the checkout itself.
    repository: String,
    /// The first of them, by their paths in the checkout. An image without git can check these.
    samples: Vec<String>,
    is_fetched: bool,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

impl LargeFiles {
    /// Looks for pointers in a new clone. They count as fetched if the space's variables ask to keep them.
    pub(super) async fn find(git: &Git, root: &Path, repository: &str) -> Option<Self> {
        let tracked = tracked(git, &root.join(repository)).await;
        if git.is_switched_on(SKIP_SMUDGE) {
            let kept =
                Self { repository: repository.to_owned(), is_fetched: true, ..Self::default() };
            return (!tracked.is_empty()).then_some(kept);
        }
        let paths = tracked.iter().map(|path| joined(repository, path));
        let samples = Vec::from_iter(paths.filter(|path| is_pointer(root, path)).take(MAX_SAMPLES));
        (!samples.is_empty()).then(|| Self {
            repository: repository.to_owned(),
            samples,
            ..Self::default()
        })
    }

    pub(super) fn can_fetch(&self, git: &Git) -> bool {
        !self.is_fetched && git.has_program("git") && git.has_program(PROGRAM)
    }

    /// Fetches the files, unless that is done or the image lacks the program.
    pub(super) async fn fetch(&mut self, git: &Git, root: &Path) {
        if self.can_fetch(git) {
            let failure = pull(git, &root.join(&self.repository)).await.err();
            self.failure = failure.map(|error| line(&error.to_string(), MAX_FAILURE_LEN));
            self.is_fetched = self.failure.is_none();
        }
    }

    /// Makes the space's git use the program. Without the filter, git takes each fetched file for a change.
    /// Without the hooks, a push uploads no file.
    pub(super) async fn set_up(&self, git: &Git, root: &Path) {
        let directory = root.join(&self.repository);
        if !git.has_program(PROGRAM) || !is_repository(&directory) {
            return;
        }
        // If a command fails, its output in the log says why.
        if git.query(&directory, &["config", "filter.lfs.clean"]).await.is_none() {
            let _ = git.run(&directory, &["lfs", "install", "--local", "--skip-repo"]).await;
        }
        // It replaces no hook of the user.
        let _ = git.run(&directory, &["lfs", "update"]).await;
    }

    /// Returns what users of this image must know.
    pub(super) fn problem(&self, git: &Git, root: &Path) -> Option<String> {
        let has_program = git.has_program(PROGRAM);
        if self.is_fetched {
            let is_content = |path: &&String| root.join(path).is_file() && !is_pointer(root, path);
            let file = self.samples.iter().find(is_content)?;
            return (!has_program && git.has_program("git")).then(|| {
                format!(
                    "git takes files in Git LFS, such as {file}, for changes: the space's image lacks \
                     git-lfs; do not commit them, but {REMEDY}"
                )
            });
        }
        let file = self.samples.iter().find(|path| is_pointer(root, path))?;
        let why = match &self.failure {
            Some(failure) if has_program => {
                format!(
                    "git lfs {failure}; mend the cause, and restart the space or run `git lfs pull`"
                )
            }
            Some(failure) => format!("git lfs {failure}; mend the cause, and rebuild the space"),
            None => format!("the space's image lacks git-lfs; {REMEDY}"),
        };
        Some(format!("files in Git LFS, such as {file}, are only pointers: {why}"))
    }
}

async fn pull(git: &Git, directory: &Path) -> Result<(), Error> {
    // The user has removed this submodule.
    if !is_repository(directory) {
        return Ok(());
    }
    let mut deleted = tracked(git, directory).await;
    deleted.retain(|path| fs::symlink_metadata(directory.join(path)).is_err());
    let mut exclusion = None;
    // The command would bring deleted files back. Its flag replaces the repository's own exclusions.
    if !deleted.is_empty() {
        let settings = git.query(directory, &["lfs", "env"]).await.unwrap_or_default();
        let own = settings.lines().find_map(|line| line.strip_prefix("FetchExclude="));
        let patterns = deleted.iter().map(|path| pattern(path)).chain(own.map(str::to_owned));
        exclusion = Some(format!("--exclude={}", Vec::from_iter(patterns).join(",")));
    }
    let settings = SETTINGS.iter().flat_map(|setting| ["-c", setting]);
    git.run(directory, &Vec::from_iter(settings.chain(["lfs", "pull"]).chain(exclusion.as_deref())))
        .await
}

fn is_repository(directory: &Path) -> bool {
    directory.join(".git").exists()
}

/// Returns the paths in the index and in the last commit that belong in Git LFS.
async fn tracked(git: &Git, directory: &Path) -> Vec<String> {
    let arguments = ["ls-files", "-z", "--with-tree=HEAD", "--", ":(attr:filter=lfs)"];
    let list = git.query(directory, &arguments).await.unwrap_or_default();
    list.split_terminator('\0').map(str::to_owned).collect()
}

fn is_pointer(root: &Path, path: &str) -> bool {
    let is_small = |file: fs::Metadata| file.is_file() && file.len() < POINTER_LIMIT;
    fs::symlink_metadata(root.join(path)).is_ok_and(is_small)
        && checkout::read(root, path)
            .ok()
            .flatten()
            .is_some_and(|text| text.starts_with(POINTER_START))
}

/// Returns a pattern for one path. A list of patterns cannot escape a comma, so wildcards replace
/// special characters.
fn pattern(path: &str) -> String {
    format!("/{}", path.replace([',', '*', '[', ']', '\\', ' '], "?"))
}
