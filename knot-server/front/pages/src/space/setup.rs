//! What the tab *Overview* shows of a space's set-up, in addition to the API's view.

use std::{borrow::Borrow, time::Duration};

use knot_api::{SetupStep, Work};
use knot_core::agent::workspace::Step;
use knot_server_monitoring::health::span;

use super::{
    log::{self, Line},
    services::ServiceRow,
};

/// How many of a step's last lines the page shows.
const STEP_LINES: usize = 100;

/// The parts of the overview that are about the repository and the secrets.
#[derive(Default)]
pub(super) struct SetupView {
    /// The finished HTML of the banner about the owner's secrets.
    pub(super) consent: String,
    /// The finished HTML of the banners about unused volumes.
    pub(super) unused_volumes: String,
    /// The link that fills in the form for a space of the same repository, in Markdown.
    pub(super) snippet: String,
    /// Whether the user may choose another configuration.
    pub(super) may_configure: bool,
    pub(super) steps: Vec<LoggedStep>,
    /// The time from the beginning of the start until users could enter, in milliseconds.
    pub(super) start_millis: u64,
    pub(super) work: Work,
    /// The memory usage in each of the last minutes, in bytes.
    pub(super) memory: Vec<u64>,
    /// The URL of the port that the user was opening, once the space runs.
    pub(super) destination: Option<String>,
    pub(super) services: Vec<ServiceRow>,
    /// The service whose log the tab *Logs* shows; empty for a log of the space.
    pub(super) logged_service: String,
}

impl SetupView {
    /// Returns how long the start and its steps took; `None` unless all have succeeded.
    pub(super) fn ready_in(&self) -> Option<String> {
        let took = |LoggedStep { step, .. }: &LoggedStep| step.millis.filter(|_| !step.failed);
        self.steps
            .iter()
            .map(took)
            .sum::<Option<u64>>()
            .map(|millis| span(Duration::from_millis(millis.max(self.start_millis))))
    }

    /// Returns the steps that belong to one of the three steps of a start: the home's to the second, and the agent's to the third.
    pub(super) fn steps_within(&self, start: impl Borrow<usize>) -> Vec<&LoggedStep> {
        let within = |logged: &&LoggedStep| {
            *start.borrow() == if logged.step.log == "provision" { 1 } else { 2 }
        };
        self.steps.iter().filter(within).collect()
    }
}

/// A step with the end of its log.
pub(super) struct LoggedStep {
    /// Its place among the steps, from 1.
    pub(super) number: usize,
    pub(super) step: SetupStep,
    pub(super) lines: Vec<Line>,
}

impl LoggedStep {
    /// Finds the lines of each step in the two logs.
    pub(super) fn all(steps: &[SetupStep], provision: &str, output: &str) -> Vec<Self> {
        let (provision, output) = (log::lines(provision), log::lines(output));
        let logged = |(step, number): (&SetupStep, usize)| {
            let prefix = Step::prefix(&step.name);
            let log = if step.log == "provision" { &provision } else { &output };
            let own = log.iter().rev().filter_map(|line| {
                let text = line.text.strip_prefix(&prefix)?.to_owned();
                Some(Line { text, time: line.time.clone(), tone: line.tone })
            });
            let mut lines: Vec<_> = own.take(STEP_LINES).collect();
            lines.reverse();
            Self { number, step: step.clone(), lines }
        };
        steps.iter().zip(1..).map(logged).collect()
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
