//! Decides whether the set-up of a running space has failed.

use knot_api::{Observed, Space};

use crate::{failure::Failure, text::shorten};

/// Returns an error if a space runs although its set-up has failed.
pub(crate) fn check_setup(space: &Space) -> Result<(), Failure> {
    let problem = space.setup.as_ref().and_then(|setup| setup.problems.first());
    let Some(problem) = problem.filter(|_| space.observed == Observed::Running) else {
        return Ok(());
    };
    let (name, problem) = (&space.name, shorten(problem));
    Err(Failure::operation(format!(
        "{name} runs, but its set-up has failed: {problem}; see `knot space show {name}`"
    )))
}
