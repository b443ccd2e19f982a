//! The report of a workspace: its steps with their times, and its problems.

use std::{
    collections::{BTreeMap, HashMap},
    time::Instant,
};

use knot_protocol::agent::workspace::{
    MAX_PROBLEM_LEN, MAX_PROBLEMS, MAX_STEPS, Step, WorkspaceReport, line,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::runner::{Output, Runner};
use crate::script::Shell;

/// Writes the report.
#[derive(Debug)]
pub(super) struct Journal {
    report: watch::Sender<Option<Box<WorkspaceReport>>>,
    /// When each running step began.
    began: Mutex<HashMap<String, Instant>>,
}

impl Default for Journal {
    fn default() -> Self {
        Self { report: watch::Sender::new(Some(Box::default())), began: Mutex::default() }
    }
}

impl Journal {
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Box<WorkspaceReport>>> {
        self.report.subscribe()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut WorkspaceReport)) {
        self.report.send_modify(|report| change(report.get_or_insert_default()));
    }

    /// Returns a function that reports the services of undeclared ports, if they have changed.
    pub(super) fn port_reporter(&self) -> impl Fn(BTreeMap<u16, String>) + Send + use<> {
        let sender = self.report.clone();
        move |owners| {
            sender.send_if_modified(|report| {
                let reported = &mut report.get_or_insert_default().port_owners;
                std::mem::replace(reported, owners) != *reported
            });
        }
    }

    /// Begins a step, in place of an earlier one of that name. Returns what runs its commands.
    pub(super) fn begin(&self, name: &str, shell: &Shell) -> Runner {
        self.began.lock().insert(name.to_owned(), Instant::now());
        self.update(|report| {
            report.steps.retain(|step| step.name != name);
            if report.steps.len() < MAX_STEPS {
                report.steps.push(Step { name: name.to_owned(), ..Step::default() });
            }
        });
        Self::runner(name, shell)
    }

    /// Returns what runs commands under the name of a step, without listing that step.
    pub(super) fn runner(name: &str, shell: &Shell) -> Runner {
        Runner { shell: shell.clone(), output: Output::Log(Step::prefix(name)) }
    }

    pub(super) fn end(&self, name: &str, has_succeeded: bool) {
        let took = self.began.lock().remove(name).map(|began| began.elapsed()).unwrap_or_default();
        self.update(|report| {
            for step in report.steps.iter_mut().filter(|step| step.name == name) {
                step.millis = Some(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
                step.failed = !has_succeeded;
            }
        });
    }

    pub(super) fn problem(&self, problem: String) {
        let problem = line(&problem, MAX_PROBLEM_LEN);
        tracing::error!("{problem}");
        self.update(|report| {
            if report.problems.len() < MAX_PROBLEMS && !report.problems.contains(&problem) {
                report.problems.push(problem);
            }
        });
    }
}
