//! What the tab *Overview* shows of a space's set-up, in addition to the API's view.

use std::time::Duration;

use knot_api::SetupStep;
use knot_core::agent::workspace::Step;
use knot_server_monitoring::health::span;

use super::log::{self, Line};

/// How many of a step's last lines the page shows.
const STEP_LINES: usize = 100;

/// The parts of the overview that are about the repository and the secrets.
#[derive(Default)]
pub(super) struct SetupView {
    /// The finished HTML of the banner about the owner's secrets.
    pub(super) consent: String,
    /// The link that fills in the form for a space of the same repository, in Markdown.
    pub(super) snippet: String,
    /// Whether the user may choose another configuration.
    pub(super) may_configure: bool,
    pub(super) steps: Vec<LoggedStep>,
}

/// A step with the end of its log.
pub(super) struct LoggedStep {
    pub(super) step: SetupStep,
    pub(super) lines: Vec<Line>,
}

impl LoggedStep {
    /// Finds the lines of each step in the two logs.
    pub(super) fn all(steps: &[SetupStep], provision: &str, output: &str) -> Vec<Self> {
        let (provision, output) = (log::lines(provision), log::lines(output));
        let logged = |step: &SetupStep| {
            let prefix = Step::prefix(&step.name);
            let log = if step.log == "provision" { &provision } else { &output };
            let own = log.iter().rev().filter_map(|line| {
                let text = line.text.strip_prefix(&prefix)?.to_owned();
                Some(Line { text, time: line.time.clone(), tone: line.tone })
            });
            let mut lines: Vec<_> = own.take(STEP_LINES).collect();
            lines.reverse();
            Self { step: step.clone(), lines }
        };
        steps.iter().map(logged).collect()
    }

    /// Returns how long the step took; empty while it runs.
    pub(super) fn took(&self) -> String {
        match self.step.millis {
            Some(millis) => span(Duration::from_millis(millis)),
            None if self.step.running || self.step.failed => String::new(),
            None => "interrupted".to_owned(),
        }
    }
}
