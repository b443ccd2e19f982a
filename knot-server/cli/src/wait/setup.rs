//! Decides whether the set-up of a running space has ended, and whether it has failed.

use std::time::Duration;

use knot_api::{Observed, Space};

use super::{Expectation, Goal, outcome};
use crate::{
    client::{ApiResponse, Client},
    failure::Failure,
    progress::Progress,
};

/// How long to wait for commands that the repository lets run in the background.
const LINGER_LIMIT: Duration = Duration::from_secs(3);

/// Whether a space runs, but commands of its set-up have yet to end.
pub(crate) fn is_unfinished(space: &Space) -> bool {
    space.observed == Observed::Running
        && space.setup.as_ref().is_some_and(|setup| setup.unfinished)
}

/// Waits briefly for the rest of the set-up, because a mistyped command fails at once. Returns the space.
pub(crate) async fn linger(
    client: &Client,
    space: ApiResponse<Space>,
    progress: &Progress,
) -> ApiResponse<Space> {
    if !is_unfinished(&space.value) {
        return space;
    }
    let expectation = Expectation::new(Goal::Running, None).with_setup();
    let end = outcome(client, &expectation, &space.value, LINGER_LIMIT, progress).await;
    end.ok().flatten().unwrap_or(space)
}

/// Returns an error if a space runs although its set-up has failed.
pub(crate) fn check_setup(space: &Space) -> Result<(), Failure> {
    let problem = space.setup.as_ref().and_then(|setup| setup.problems.first());
    let Some(problem) = problem.filter(|_| space.observed == Observed::Running) else {
        return Ok(());
    };
    let name = &space.name;
    Err(Failure::operation(format!(
        "{name} runs, but its set-up has failed: {problem}; see `knot space show {name}`"
    )))
}
