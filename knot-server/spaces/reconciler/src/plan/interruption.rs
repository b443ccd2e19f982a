//! Tells an end that came from outside a space from the space's own crash.
//!
//! An agent exits with status 0 only after SIGTERM. The home sends that only to spaces that it has
//! recorded as stopping. SIGKILL is ambiguous: it is a crash if the home saw it happen, and otherwise
//! most likely a restart of the engine or the machine.

use std::fmt;

use knot_engine::{Ended, Platform, State};

use super::{Cause, Inputs, Step, instance_state};

/// The exit statuses of an agent that SIGKILL or SIGTERM has ended.
const SIGNALLED: [i32; 2] = [137, 143];
/// The exit status that engines report for a container whose end they have missed.
const MISSED: [i32; 2] = [255, -1];

/// An end of an instance that the space has not caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// Something other than knot told the agent to stop.
    Stopped,
    /// The instance ended while the home or its engine was down.
    Lost,
}

impl Interruption {
    /// Returns the interruption behind a step that would fail the space, if any. `seen_running` tells
    /// whether this process has seen the instance run, and its engine has responded ever since.
    pub(crate) fn behind(step: &Step, inputs: &Inputs<'_>, seen_running: bool) -> Option<Self> {
        let Step::Fail(Cause::Ended(_) | Cause::Vanished) = step else { return None };
        let platform: Platform = inputs.status.driver.parse().ok()?;
        let is_lost = match instance_state(inputs) {
            _ if platform == Platform::Manual => false,
            Some(State::Ended(Ended { status: Some(0), .. })) => return Some(Self::Stopped),
            Some(State::Ended(Ended { status: Some(status), .. })) => {
                MISSED.contains(status) || (SIGNALLED.contains(status) && !seen_running)
            }
            // A machine that a shared engine has lost sight of may still run the space.
            _ if platform.is_shared() => false,
            Some(State::Ended(Ended { status: None, .. })) | None => !seen_running,
            Some(State::Created) => true,
            Some(State::Running) => false,
        };
        is_lost.then_some(Self::Lost)
    }
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => {
                "it was stopped from outside knot, as at a restart of its engine or machine"
            }
            Self::Lost => "it ended while its engine or machine was down",
        })
    }
}
