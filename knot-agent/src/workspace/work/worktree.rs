//! Counts the work that belongs to one worktree: its files, and an operation that git has not finished.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use tokio::task::spawn_blocking;

use super::{Tally, add, count_lines};
use crate::workspace::git::Git;

const STATUS: &str =
    "--no-optional-locks -c core.fsmonitor=false status --porcelain --untracked-files=normal";
/// The entries of git's directory that show an unfinished operation. `git am` uses `rebase-apply` too.
const OPERATION_FILES: [&str; 5] =
    ["rebase-merge", "rebase-apply", "MERGE_HEAD", "sequencer", "BISECT_LOG"];
/// The refs that show one. In the format `reftable`, they are not files.
const OPERATION_REFS: &str = "CHERRY_PICK_HEAD REVERT_HEAD NOTES_MERGE_PARTIAL";
/// The files that name the changes which a rebase has put aside. `git stash list` omits these.
const AUTOSTASH_FILES: [&str; 2] = ["rebase-merge/autostash", "rebase-apply/autostash"];
/// Maximum number of files that `git status` skips. With more, the count is partial.
const MAX_SKIPPED: usize = 10_000;
/// Maximum number of paths in one command.
const MAX_PATHS: usize = 256;

/// Adds the work of a worktree, and returns the repositories that its index names.
pub(super) async fn add_work(
    git: &Git,
    directory: &Path,
    tally: &mut Tally,
) -> Option<Vec<PathBuf>> {
    let (own, index, operations, autostashes) = tokio::join!(
        git_directory(git, directory),
        Index::read(git, directory),
        count_refs(git, directory, OPERATION_REFS),
        count_refs(git, directory, "MERGE_AUTOSTASH"),
    );
    let (own, index) = (own?, index?);
    let is_unfinished = operations? + count_files(&own, &OPERATION_FILES)? > 0;
    add(&mut tally.work.unfinished, usize::from(is_unfinished));
    add(&mut tally.work.stashed, autostashes? + count_files(&own, &AUTOSTASH_FILES)?);

    // Submodules count their own files. Either value overrides a setting that hides changes.
    let ignored = if index.submodules.is_empty() { "none" } else { "dirty" };
    let status = format!("{STATUS} --ignore-submodules={ignored}");
    let arguments = Vec::from_iter(status.split(' '));
    let (changes, warnings) = git.query_with_warnings(directory, &arguments).await?;
    add(&mut tally.work.uncommitted, changes.lines().count());
    add(&mut tally.work.uncommitted, index.count_skipped_changes(git, directory).await?);
    tally.is_partial |= index.is_partial || warnings.lines().any(reports_unread_files);
    Some(index.submodules)
}

/// Returns git's directory for a worktree; `None` if git has found a repository further up instead.
async fn git_directory(git: &Git, directory: &Path) -> Option<PathBuf> {
    let lines = git.query(directory, &["rev-parse", "--show-cdup", "--git-dir"]).await?;
    let path = directory.join(lines.strip_prefix('\n')?.strip_suffix('\n')?);
    path.is_dir().then_some(path)
}

/// Returns the number of commits that these refs name. Missing refs are not an error.
async fn count_refs(git: &Git, directory: &Path, names: &str) -> Option<usize> {
    let arguments = format!("rev-list --no-walk --ignore-missing {names} --");
    count_lines(git, directory, &arguments).await
}

/// Returns how many of these files exist.
fn count_files(directory: &Path, names: &[&str]) -> Option<usize> {
    names.iter().map(|name| directory.join(name).try_exists().ok().map(usize::from)).sum()
}

/// Returns whether a warning of `git status` says that it has left files out. It succeeds in that case too.
fn reports_unread_files(warning: &str) -> bool {
    // The first is about git's settings. The second directory belongs to the file system of a volume.
    let is_harmless = warning.contains("unable to access") || warning.contains("'lost+found/'");
    !is_harmless
        && (warning.contains("could not open directory") || warning.ends_with("Permission denied"))
}

/// The entries of an index that `git status` does not look into: submodules, and files with the flags
/// `skip-worktree` or `assume-unchanged`.
#[derive(Default)]
struct Index {
    /// The repositories that are checked out, whether or not `.gitmodules` lists them.
    submodules: Vec<PathBuf>,
    /// The regular files with a flag, each with the id of its content in the index.
    files: Vec<(String, String)>,
    /// The targets of the symbolic links with a flag, in the same way.
    links: Vec<(PathBuf, String)>,
    /// The number of files with a flag that were deleted, or have another type now.
    replaced: usize,
    /// Whether there are more files with a flag.
    is_partial: bool,
}

impl Index {
    async fn read(git: &Git, directory: &Path) -> Option<Self> {
        let arguments = ["-c", "core.fsmonitor=false", "ls-files", "-v", "--stage", "-z"];
        let (list, directory) = (git.query(directory, &arguments).await?, directory.to_owned());
        spawn_blocking(move || Self::parse(&list, &directory)).await.ok()?
    }

    /// Returns `None` if one of these entries cannot be examined, or its path is not valid UTF-8.
    fn parse(list: &str, directory: &Path) -> Option<Self> {
        let mut index = Self::default();
        for entry in list.split_terminator('\0') {
            let (fields, name) = entry.split_once('\t')?;
            let mut fields = fields.split(' ');
            let (tag, mode, id) = (fields.next()?, fields.next()?, fields.next()?);
            let is_submodule = mode == "160000";
            if !is_submodule && !matches!(tag, "S" | "s" | "h") {
                continue;
            }
            if name.contains(char::REPLACEMENT_CHARACTER) {
                return None;
            }
            let path = directory.join(name);
            if is_submodule {
                // A conflict has several entries.
                if index.submodules.last() != Some(&path) && kind_of(&path.join(".git"))?.is_some()
                {
                    index.submodules.push(path);
                }
                continue;
            }
            match (kind_of(&path)?, mode == "120000") {
                // A sparse checkout leaves files out in this way.
                (None, _) if tag != "h" => {}
                _ if index.files.len() == MAX_SKIPPED || index.links.len() == MAX_PATHS => {
                    index.is_partial = true;
                }
                (Some(kind), false) if kind.is_file() => {
                    index.files.push((name.to_owned(), id.to_owned()));
                }
                (Some(kind), true) if kind.is_symlink() => {
                    index.links.push((fs::read_link(&path).ok()?, id.to_owned()));
                }
                _ => index.replaced += 1,
            }
        }
        Some(index)
    }

    /// Counts the files with a flag whose content differs from the index.
    async fn count_skipped_changes(&self, git: &Git, directory: &Path) -> Option<usize> {
        let mut count = self.replaced;
        for files in self.files.chunks(MAX_PATHS) {
            let mut arguments = vec!["hash-object", "--"];
            arguments.extend(files.iter().map(|(name, _)| name.as_str()));
            let ids = git.query(directory, &arguments).await?;
            let same = ids.lines().zip(files).filter(|(now, (_, id))| *now == id.as_str()).count();
            count += files.len() - same;
        }
        for (target, id) in &self.links {
            let stored = git.query(directory, &["cat-file", "blob", id.as_str()]).await?;
            count += usize::from(target.as_os_str() != stored.as_str());
        }
        Some(count)
    }
}

/// Returns the type of a file, if it exists; `None` if that cannot be found out.
fn kind_of(path: &Path) -> Option<Option<fs::FileType>> {
    match fs::symlink_metadata(path) {
        Ok(found) => Some(Some(found.file_type())),
        Err(error) => {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory).then_some(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_about_unread_files_make_a_count_partial() {
        for (warning, is_partial) in [
            ("warning: could not open directory 'data/': Permission denied", true),
            ("data/file: Permission denied", true),
            ("warning: could not open directory 'lost+found/': Permission denied", false),
            ("warning: unable to access '/root/.config/git/ignore': Permission denied", false),
        ] {
            assert_eq!(reports_unread_files(warning), is_partial, "{warning}");
        }
    }
}
