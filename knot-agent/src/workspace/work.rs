//! Counts the work in a checkout that its git host lacks.

use std::{
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use knot_protocol::agent::query::Work;
use tokio::{sync::Mutex, time::Instant};

use super::{git::Git, journal::Journal};
use crate::{script::Shell, sessions::queries::WorkSource};

/// A count costs this many times as long as it took. So a page that keeps asking does not make a space busy.
const REST_FACTOR: u32 = 30;
/// Counts that took less cost nothing.
const QUICK: Duration = Duration::from_millis(200);
/// The cost that may add up before counting pauses.
const CREDIT: Duration = Duration::from_secs(120);
/// Maximum number of linked worktrees. With more, the work is unknown.
const MAX_WORKTREES: usize = 256;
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

    /// Counts now, in all worktrees.
    pub(crate) async fn count(&self) -> Option<Work> {
        let git = Git::new(&Journal::runner("", &self.shell), "", Duration::ZERO)
            .in_checkout(&self.checkout);
        let (linked, heads) = self.worktrees(&git).await?;
        // A repository without commits has no `HEAD`.
        let commits = format!(
            "rev-list --max-count=65535 --ignore-missing HEAD {heads} --branches --not --remotes FETCH_HEAD"
        );
        let (uncommitted, unpushed, stashed) = tokio::join!(
            count_lines(&git, &self.checkout, STATUS),
            count_lines(&git, &self.checkout, &commits),
            count_lines(&git, &self.checkout, "stash list --format=%H"),
        );
        let mut work = Work::default();
        (work.uncommitted, work.unpushed, work.stashed) = (uncommitted?, unpushed?, stashed?);
        for directory in linked {
            // git still lists a worktree whose directory was deleted.
            if directory.try_exists().ok()? {
                let files = count_lines(&git, &directory, STATUS).await?;
                work.uncommitted = work.uncommitted.saturating_add(files);
            }
        }
        Some(work)
    }

    /// Returns the result of [`parse_worktrees`] for the checkout.
    async fn worktrees(&self, git: &Git) -> Option<(Vec<PathBuf>, String)> {
        if matches!(self.checkout.join(".git/worktrees").try_exists(), Ok(false)) {
            return Some((Vec::new(), String::new()));
        }
        if let Some(list) =
            git.query(&self.checkout, &["worktree", "list", "--porcelain", "-z"]).await
        {
            return parse_worktrees(&list, '\0');
        }
        // Older versions of git lack `-z`.
        let list = git.query(&self.checkout, &["worktree", "list", "--porcelain"]).await?;
        parse_worktrees(&list, '\n')
    }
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

    #[tokio::test]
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
