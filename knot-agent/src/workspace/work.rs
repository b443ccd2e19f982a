//! Counts the work in a checkout that its git host lacks.

use std::{path::PathBuf, pin::Pin, time::Duration};

use knot_protocol::agent::query::Work;
use tokio::{sync::Mutex, time::Instant};

use super::{git::Git, journal::Journal};
use crate::{script::Shell, sessions::queries::WorkSource};

/// A result stays valid this many times as long as it took. So a page that keeps asking does not make a space busy.
const REST_FACTOR: u32 = 30;
/// Results that took less are never reused.
const QUICK: Duration = Duration::from_millis(200);

/// Asks git, one query at a time.
#[derive(Debug)]
pub(crate) struct WorkCounter {
    shell: Shell,
    checkout: PathBuf,
    /// The last result, and until when it is valid.
    last: Mutex<Option<(Option<Work>, Instant)>>,
}

impl WorkSource for WorkCounter {
    fn recent(&self) -> Pin<Box<dyn Future<Output = Option<Work>> + Send + '_>> {
        Box::pin(self.reuse_or_count())
    }
}

impl WorkCounter {
    pub(super) fn new(shell: Shell, checkout: PathBuf) -> Self {
        Self { shell, checkout, last: Mutex::default() }
    }

    /// Returns a recent count; `None` if git fails.
    async fn reuse_or_count(&self) -> Option<Work> {
        let mut last = self.last.lock().await;
        if let Some((work, _)) = last.filter(|(_, until)| Instant::now() < *until) {
            return work;
        }
        let began = Instant::now();
        let work = self.count().await;
        *last = Some(began.elapsed())
            .filter(|took| *took > QUICK)
            .map(|took| (work, began + took * REST_FACTOR));
        work
    }

    /// Counts now.
    pub(crate) async fn count(&self) -> Option<Work> {
        let git = Git::new(&Journal::runner("", &self.shell), "", Duration::ZERO)
            .in_checkout(&self.checkout);
        let lines = async |arguments: &str| {
            let arguments = Vec::from_iter(arguments.split(' '));
            let output = git.query(&self.checkout, &arguments).await?;
            Some(u16::try_from(output.lines().count()).unwrap_or(u16::MAX))
        };
        let (uncommitted, unpushed, stashed) = tokio::join!(
            lines(
                "--no-optional-locks -c core.fsmonitor=false status --porcelain --untracked-files=normal"
            ),
            // A repository without commits has no `HEAD`.
            lines(
                "rev-list --max-count=65535 --ignore-missing HEAD --branches --not --remotes FETCH_HEAD"
            ),
            lines("stash list --format=%H"),
        );
        let mut work = Work::default();
        (work.uncommitted, work.unpushed, work.stashed) = (uncommitted?, unpushed?, stashed?);
        Some(work)
    }
}
