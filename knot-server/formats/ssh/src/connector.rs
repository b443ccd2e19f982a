//! Opens sessions with the agent of a space, also while that agent reconnects.

use std::time::Duration;

use knot_protocol::{agent::Open, net::MAX_PAUSE};
use tokio::time::{Instant, sleep, timeout};

use super::space::{Entry, OpenError, ProgressFn, Session, Space};

/// Delay before each attempt to reach an agent that reconnects.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a space may take to open a connection whose progress nobody sees.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Opens a session. Starts the space if necessary. `progress` receives each step of the start.
pub(super) async fn ready(
    space: &dyn Space,
    open: &Open,
    progress: ProgressFn<'_>,
) -> Result<Session, OpenError> {
    let mut first_failure = None;
    loop {
        space.enter(Entry::Program, progress).await.map_err(OpenError::failed)?;
        match space.open(open, progress).await {
            Err(OpenError::NotRunning(_) | OpenError::NoAgent(_))
                if first_failure.get_or_insert_with(Instant::now).elapsed() < MAX_PAUSE => {}
            other => return other,
        }
        sleep(RETRY_DELAY).await;
    }
}

/// As [`ready`], without progress messages and with a time limit.
pub(super) async fn ready_in_time(space: &dyn Space, open: &Open) -> Result<Session, OpenError> {
    let limit = CONNECT_TIMEOUT.saturating_add(space.patience());
    let late = |_| OpenError::Broken("the space did not respond in time: try again".to_owned());
    timeout(limit, ready(space, open, &|_| {})).await.map_err(late)?
}

/// As [`ready`], for a space that was running a moment ago. Does not start the space, because a user may have stopped
/// it since.
pub(super) async fn reopen(space: &dyn Space, open: &Open) -> Result<Session, OpenError> {
    let started = Instant::now();
    loop {
        sleep(RETRY_DELAY).await;
        match space.open(open, &|_| {}).await {
            Err(error @ OpenError::NotRunning(_)) => return Err(error),
            // For some seconds, the agent may be out of reach, or hold on to what the broken session has opened.
            Err(_) if started.elapsed() < MAX_PAUSE => {}
            other => return other,
        }
    }
}
