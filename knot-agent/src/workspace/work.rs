//! Counts the work in a checkout that its git host lacks.
//!
//! The count omits ignored files, other clones, commits that only a tag or a note leads to, and worktrees
//! that were moved without `git worktree move`. If git is slow, counting pauses. Users then see the
//! work that was last found; if there was none, the work is unknown.

mod worktree;

use std::{
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use knot_protocol::agent::query::Work;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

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

impl Last {
    /// Returns the work that was found. A count without any may be outdated, so it says nothing.
    fn found(&self) -> Option<Work> {
        self.work.filter(|work| *work != Work::default())
    }
}

/// The work that a count has found so far.
#[derive(Default)]
struct Tally {
    work: Work,
    /// Whether git has skipped files that it may not read.
    is_partial: bool,
}

impl Tally {
    /// Returns the work; `None` if there is none, but some files were not checked.
    fn result(&self) -> Option<Work> {
        (!self.is_partial || self.work != Work::default()).then_some(self.work)
    }
}

/// Adds to a number of [`Work`].
fn add(sum: &mut u16, count: usize) {
    *sum = sum.saturating_add(u16::try_from(count).unwrap_or(u16::MAX));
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
            return last.found();
        }
        last.work = self.count().await;
        let took = began.elapsed();
        if took > QUICK {
            last.paid_at = last.paid_at.max(began) + took * REST_FACTOR;
        }
        last.work
    }

    /// Counts now. If that takes longer than `limit`, returns the work that was last found.
    pub(crate) async fn count_within(&self, limit: Duration) -> Option<Work> {
        self.within(limit, self.count()).await
    }

    async fn within(
        &self,
        limit: Duration,
        count: impl Future<Output = Option<Work>>,
    ) -> Option<Work> {
        timeout(limit, count).await.unwrap_or_else(|_| self.last.try_lock().ok()?.found())
    }

    /// Counts now, in all worktrees and submodules.
    async fn count(&self) -> Option<Work> {
        let git = Git::new(&Journal::runner("", &self.shell), "", Duration::ZERO)
            .in_checkout(&self.checkout);
        let (mut tally, mut left) = (Tally::default(), vec![self.checkout.clone()]);
        for _ in 0..=MAX_SUBMODULES {
            let Some(repository) = left.pop() else { break };
            left.extend(add_repository(&git, &repository, &mut tally).await?);
            if left.len() > MAX_SUBMODULES {
                return None;
            }
        }
        tally.result().filter(|_| left.is_empty())
    }
}

/// Adds the work of one repository, and returns the submodules of its worktrees.
async fn add_repository(git: &Git, repository: &Path, tally: &mut Tally) -> Option<Vec<PathBuf>> {
    let (mut directories, heads) = worktrees(git, repository).await?;
    directories.push(repository.to_owned());
    let (inner, unpushed, stashed) = tokio::join!(
        add_worktrees(git, &directories, tally),
        count_unpushed(git, repository, &heads),
        count_lines(git, repository, "stash list --format=%H"),
    );
    add(&mut tally.work.unpushed, unpushed?);
    add(&mut tally.work.stashed, stashed?);
    inner
}

/// Counts the commits of branches and of these heads that no remote is known to have.
async fn count_unpushed(git: &Git, repository: &Path, heads: &str) -> Option<usize> {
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

/// Adds the work that worktrees do not share, and returns their submodules.
async fn add_worktrees(
    git: &Git,
    directories: &[PathBuf],
    tally: &mut Tally,
) -> Option<Vec<PathBuf>> {
    let mut all = Vec::new();
    for directory in directories {
        // git still lists a worktree whose directory was deleted.
        if directory.try_exists().ok()? {
            all.extend(worktree::add_work(git, directory, tally).await?);
        }
    }
    Some(all)
}

/// Returns whether the last fetch came from a directory, as with `git pull . BRANCH`.
fn has_fetched_locally(repository: &Path) -> bool {
    // The address of a host has a colon, and no ref can have one.
    matches!(checkout::read(repository, ".git/FETCH_HEAD"), Ok(Some(list)) if !list.contains(&b':'))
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
async fn count_lines(git: &Git, directory: &Path, arguments: &str) -> Option<usize> {
    let arguments = Vec::from_iter(arguments.split_whitespace());
    Some(git.query(directory, &arguments).await?.lines().count())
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

    #[test]
    fn a_partial_count_never_says_that_there_is_no_work() {
        let mut tally = Tally { is_partial: true, ..Tally::default() };
        assert_eq!(tally.result(), None);
        tally.work.stashed = 1;
        assert_eq!(tally.result(), Some(tally.work));
    }

    // Nothing collects git's exit status here, so the count waits for its time limit.
    #[tokio::test(start_paused = true)]
    async fn only_a_fresh_count_ignores_the_pause() {
        let context = CommandContext::new(String::new(), [].into());
        let shell = Shell { context, children: Children::default() };
        let counter = WorkCounter::new(shell, "/nonexistent".into());
        let (mut work, paid_at) = (Work::default(), Instant::now() + CREDIT * 100);
        *counter.last.lock().await = Last { work: Some(work), paid_at, fresh_at: None };
        assert_eq!(counter.recent().await, None, "files may have changed since");
        assert_eq!(counter.within(QUICK, std::future::pending()).await, None);
        work.unpushed = 1;
        counter.last.lock().await.work = Some(work);
        assert_eq!(counter.recent().await, Some(work));
        assert_eq!(
            counter.within(QUICK, std::future::pending()).await,
            Some(work),
            "a slow count forgets nothing"
        );
        assert_eq!(counter.fresh().await, None, "the checkout does not exist");
        assert_eq!(counter.recent().await, None);
    }
}
