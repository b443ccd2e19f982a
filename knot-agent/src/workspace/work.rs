//! Counts the work in a checkout that its git host lacks.
//!
//! The count omits ignored files, other clones, commits that only a tag leads to, and worktrees
//! that were moved without `git worktree move`. If git is slow, counting pauses. Users then see the
//! work that was last found; if there was none, the work is unknown.

use std::{
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use knot_protocol::agent::query::Work;
use tokio::{sync::Mutex, time::Instant};

use super::{checkout, git::Git, journal::Journal};
use crate::{script::Shell, sessions::queries::WorkSource};

/// A count costs this many times as long as it took. So a page that keeps asking does not make a space busy.
const REST_FACTOR: u32 = 30;
/// Counts that took less cost nothing.
const QUICK: Duration = Duration::from_millis(200);
/// The cost that may add up before counting pauses.
const CREDIT: Duration = Duration::from_secs(120);
/// Maximum number of linked worktrees. With more, the work is unknown.
const MAX_WORKTREES: usize = 256;
/// Maximum number of submodules in all worktrees. With more, the work is unknown.
const MAX_SUBMODULES: usize = 1024;
const STATUS: &str =
    "--no-optional-locks -c core.fsmonitor=false status --porcelain --untracked-files=normal";

/// Asks git, one query at a time.
#[derive(Debug)]
pub(crate) struct WorkCounter {
    shell: Shell,
    checkout: PathBuf,
    last: Mutex<Last>,
}

/// The last result, and when the cost of all counts is paid off.
#[derive(Debug)]
struct Last {
    work: Option<Work>,
    paid_at: Instant,
    /// When the last fresh count began.
    fresh_at: Option<Instant>,
}

impl WorkSource for WorkCounter {
    fn recent(&self) -> Pin<Box<dyn Future<Output = Option<Work>> + Send + '_>> {
        Box::pin(self.reuse_or_count())
    }

    fn fresh(&self) -> Pin<Box<dyn Future<Output = Option<Work>> + Send + '_>> {
        let asked = Instant::now();
        Box::pin(async move {
            let mut last = self.last.lock().await;
            // All queries that have waited for the lock share one count.
            if last.fresh_at.is_none_or(|began| began <= asked) {
                let began = Instant::now();
                last.work = self.count().await;
                last.fresh_at = Some(began);
            }
            last.work
        })
    }
}

impl WorkCounter {
    pub(super) fn new(shell: Shell, checkout: PathBuf) -> Self {
        let last = Last { work: None, paid_at: Instant::now(), fresh_at: None };
        Self { shell, checkout, last: Mutex::new(last) }
    }

    /// Returns a recent count; `None` if the work is unknown.
    async fn reuse_or_count(&self) -> Option<Work> {
        let mut last = self.last.lock().await;
        let began = Instant::now();
        if last.paid_at > began + CREDIT {
            return last.work;
        }
        last.work = self.count().await;
        let took = began.elapsed();
        if took > QUICK {
            last.paid_at = last.paid_at.max(began) + took * REST_FACTOR;
        }
        last.work
    }

    /// Counts now, in all worktrees and submodules.
    pub(crate) async fn count(&self) -> Option<Work> {
        let git = Git::new(&Journal::runner("", &self.shell), "", Duration::ZERO)
            .in_checkout(&self.checkout);
        let (mut work, mut left) = (Work::default(), vec![self.checkout.clone()]);
        for _ in 0..=MAX_SUBMODULES {
            let Some(repository) = left.pop() else { break };
            left.extend(add_repository(&git, &repository, &mut work).await?);
            if left.len() > MAX_SUBMODULES {
                return None;
            }
        }
        left.is_empty().then_some(work)
    }
}

/// Adds the work of one repository, and returns the submodules of its worktrees.
async fn add_repository(git: &Git, repository: &Path, work: &mut Work) -> Option<Vec<PathBuf>> {
    let (mut directories, heads) = worktrees(git, repository).await?;
    directories.push(repository.to_owned());
    let (inner, unpushed, stashed) = tokio::join!(
        add_files(git, &directories, &mut work.uncommitted),
        count_unpushed(git, repository, &heads),
        count_lines(git, repository, "stash list --format=%H"),
    );
    work.unpushed = work.unpushed.saturating_add(unpushed?);
    work.stashed = work.stashed.saturating_add(stashed?);
    inner
}

/// Counts the commits of branches and of these heads that no remote is known to have.
async fn count_unpushed(git: &Git, repository: &Path, heads: &str) -> Option<u16> {
    let is_submodule = repository.join(".git").is_file();
    // No remote branch has the commits of a pull request. In a submodule, the reflog shows them instead.
    let fetched = if is_submodule || has_fetched_locally(repository) { "" } else { "FETCH_HEAD" };
    // A repository without commits has no `HEAD`.
    let commits = format!(
        "rev-list --max-count=65535 --ignore-missing HEAD {heads} --branches --not --remotes {fetched}"
    );
    let count = count_lines(git, repository, &commits).await?;
    // Their commits are in other reflogs.
    let has_worktrees = heads.contains(' ');
    if count == 0 || !is_submodule || has_worktrees {
        return Some(count);
    }
    // A submodule is often pinned to a commit outside the remote's branches.
    let reflog = git.query(repository, &["log", "--walk-reflogs", "--format=%H %gs"]).await;
    let received = last_received(reflog.as_deref().unwrap_or_default()).unwrap_or_default();
    count_lines(git, repository, &format!("{commits} {received}")).await
}

/// Returns the last commit that was checked out before anything else happened to a clone. It was not made here.
fn last_received(reflog: &str) -> Option<&str> {
    let mut entries = reflog.lines().rev().filter_map(|line| line.split_once(' '));
    // Without this entry, git has dropped the oldest ones.
    entries.next().filter(|(_, action)| action.starts_with("clone:"))?;
    Some(entries.take_while(|(_, action)| action.starts_with("checkout:")).last()?.0)
}

/// Adds the uncommitted files of worktrees to `sum`, and returns their submodules.
async fn add_files(git: &Git, directories: &[PathBuf], sum: &mut u16) -> Option<Vec<PathBuf>> {
    let mut all = Vec::new();
    for directory in directories {
        // git still lists a worktree whose directory was deleted.
        if directory.try_exists().ok()? {
            let inner = submodules(git, directory).await?;
            // These count their own files. Either value overrides a setting that hides changes.
            let ignored = if inner.is_empty() { "none" } else { "dirty" };
            let status = format!("{STATUS} --ignore-submodules={ignored}");
            *sum = sum.saturating_add(count_lines(git, directory, &status).await?);
            all.extend(inner);
        }
    }
    Some(all)
}

/// Returns whether the last fetch came from a directory, as with `git pull . BRANCH`.
fn has_fetched_locally(repository: &Path) -> bool {
    // The address of a host has a colon, and no ref can have one.
    matches!(checkout::read(repository, ".git/FETCH_HEAD"), Ok(Some(list)) if !list.contains(&b':'))
}

/// Returns the submodules that are checked out in a worktree; `None` if a path is not valid UTF-8.
async fn submodules(git: &Git, directory: &Path) -> Option<Vec<PathBuf>> {
    let mut found = Vec::new();
    if !directory.join(".gitmodules").try_exists().ok()? {
        return Some(found);
    }
    let index =
        git.query(directory, &["-c", "core.fsmonitor=false", "ls-files", "--stage", "-z"]).await?;
    for entry in index.split('\0').filter(|entry| entry.starts_with("160000 ")) {
        if entry.contains(char::REPLACEMENT_CHARACTER) {
            return None;
        }
        let path = directory.join(entry.split_once('\t')?.1);
        // A conflict has several entries.
        if found.last() != Some(&path) && path.join(".git").try_exists().ok()? {
            found.push(path);
        }
    }
    Some(found)
}

/// Returns the result of [`parse_worktrees`] for a repository.
async fn worktrees(git: &Git, repository: &Path) -> Option<(Vec<PathBuf>, String)> {
    if matches!(repository.join(".git/worktrees").try_exists(), Ok(false)) {
        return Some((Vec::new(), String::new()));
    }
    if let Some(list) = git.query(repository, &["worktree", "list", "--porcelain", "-z"]).await {
        return parse_worktrees(&list, '\0');
    }
    // Older versions of git lack `-z`.
    let list = git.query(repository, &["worktree", "list", "--porcelain"]).await?;
    parse_worktrees(&list, '\n')
}

/// Returns the directories of the linked worktrees, and their commits with spaces between them. Returns `None` if
/// there are too many, or if a path was not valid UTF-8.
fn parse_worktrees(list: &str, separator: char) -> Option<(Vec<PathBuf>, String)> {
    let paths = list.split(separator).filter_map(|line| line.strip_prefix("worktree "));
    let linked: Vec<_> = paths.skip(1).map(PathBuf::from).collect();
    let heads: Vec<_> =
        list.split(separator).filter_map(|line| line.strip_prefix("HEAD ")).collect();
    let is_usable = linked.len() <= MAX_WORKTREES && !list.contains(char::REPLACEMENT_CHARACTER);
    is_usable.then(|| (linked, heads.join(" ")))
}

/// Returns the number of lines that git prints.
async fn count_lines(git: &Git, directory: &Path, arguments: &str) -> Option<u16> {
    let arguments = Vec::from_iter(arguments.split_whitespace());
    let output = git.query(directory, &arguments).await?;
    Some(u16::try_from(output.lines().count()).unwrap_or(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{children::Children, program::CommandContext};

    #[test]
    fn a_commit_counts_as_received_only_before_the_first_own_one() {
        let later = "c checkout: x\nc commit: x\nb checkout: x\n";
        assert_eq!(last_received(&format!("{later}a clone: x\n")), Some("b"));
        assert_eq!(last_received(later), None);
    }

    // Nothing collects git's exit status here, so the count waits for its time limit.
    #[tokio::test(start_paused = true)]
    async fn only_a_fresh_count_ignores_the_pause() {
        let context = CommandContext::new(String::new(), [].into());
        let shell = Shell { context, children: Children::default() };
        let counter = WorkCounter::new(shell, "/nonexistent".into());
        let (work, paid_at) = (Some(Work::default()), Instant::now() + CREDIT * 100);
        *counter.last.lock().await = Last { work, paid_at, fresh_at: None };
        assert_eq!(counter.recent().await, work);
        assert_eq!(counter.fresh().await, None, "the checkout does not exist");
        assert_eq!(counter.recent().await, None);
    }
}
