//! Users who enter a workspace: what they must know about it, and whether it is ready for them.
//!
//! Runs of `postAttachCommand` never overlap. An SSH command without a terminal starts one only if
//! no other session is open.

use std::sync::Arc;

use knot_protocol::agent::workspace::{MAX_PROBLEM_LEN, Step, Workspace, WorkspaceReport, line};
use parking_lot::Mutex;
use tokio::sync::{
    Notify,
    broadcast::{self, error::RecvError},
    watch,
};
use tokio_util::sync::CancellationToken;

/// Maximum number of problems and remarks to show. A new terminal must buffer them without a reader.
const MAX_SHOWN: usize = 4;
/// Maximum number of pieces of output that wait for an attachment.
const OUTPUT_CAPACITY: usize = 64;
/// The steps that need never end.
const ENDLESS: [&str; 2] = ["postStartCommand", "postAttachCommand"];

/// Shared by a workspace and the agent's sessions.
#[derive(Clone, Debug)]
pub(crate) struct Reception(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    space: String,
    /// The problems of the home.
    notices: Vec<String>,
    remarks: Vec<String>,
    /// The agent's warnings. Unlike the problems in its report, they do not make the set-up count as failed.
    warnings: Mutex<Vec<String>>,
    report: watch::Receiver<Option<Box<WorkspaceReport>>>,
    ready: CancellationToken,
    visitors: Mutex<usize>,
    attached: Notify,
    output: Audience,
}

/// Takes the lines of `postAttachCommand`, and `None` at the end of each run.
pub(crate) type Audience = broadcast::Sender<Option<String>>;

/// The output of one run of `postAttachCommand`.
#[derive(Default)]
pub(crate) struct Attachment(Option<broadcast::Receiver<Option<String>>>);

impl Attachment {
    /// Returns the next lines; `None` after the end.
    pub(crate) async fn next(&mut self) -> Option<String> {
        let received = self.0.as_mut()?.recv().await;
        match received {
            Ok(Some(text)) => Some(text),
            Err(RecvError::Lagged(_)) => {
                Some("knot: more lines are in the space's log\n".to_owned())
            }
            Ok(None) | Err(RecvError::Closed) => {
                self.0 = None;
                None
            }
        }
    }
}

/// An open terminal or SSH session.
pub(crate) struct Visit<'a>(&'a Shared);

impl Reception {
    pub(crate) fn new(
        space: &str,
        settings: &Workspace,
        report: watch::Receiver<Option<Box<WorkspaceReport>>>,
    ) -> Self {
        let (ready, visitors, attached, warnings) = Default::default();
        let output = Audience::new(OUTPUT_CAPACITY);
        let (space, notices, remarks) =
            (space.to_owned(), settings.notices.clone(), settings.remarks.clone());
        Self(Arc::new(Shared {
            space,
            notices,
            remarks,
            warnings,
            report,
            ready,
            visitors,
            attached,
            output,
        }))
    }

    /// Returns the lines for a user who enters now. `script` returns those about the startup script.
    ///
    /// Problems last until the next start, so they must not spoil the output of every command.
    pub(crate) fn notice(
        &self,
        has_terminal: bool,
        script: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        let Shared { space, remarks, report, ready, .. } = &*self.0;
        let report = report.borrow().clone().unwrap_or_default();
        let problems = self.problems();
        let lines = problems.iter().chain(remarks).take(if has_terminal { MAX_SHOWN } else { 0 });
        let mut text: String = lines.flat_map(|line| ["knot: ", line, "\n"]).collect();
        let is_awaited = |step: &&Step| {
            step.millis.is_none() && !ENDLESS.iter().any(|name| step.name.starts_with(name))
        };
        let running = report.steps.iter().rfind(is_awaited);
        if let Some(step) = running.filter(|_| has_terminal || !ready.is_cancelled()) {
            let name = &step.name;
            text +=
                &format!("knot: {name} still runs; follow it with `knot space logs -f {space}`\n");
        }
        if ready.is_cancelled() {
            text.extend(script());
        }
        (!text.is_empty()).then_some(text)
    }

    /// Counts a visitor until the result is dropped.
    pub(crate) fn visit(&self) -> Visit<'_> {
        *self.0.visitors.lock() += 1;
        Visit(&self.0)
    }

    /// Asks for a run of `postAttachCommand`.
    pub(crate) fn attach(&self) -> Attachment {
        self.0.attached.notify_one();
        Attachment(Some(self.0.output.subscribe()))
    }

    /// Waits until a user has attached since the last call.
    pub(crate) async fn next_attachment(&self) {
        self.0.attached.notified().await;
    }

    pub(crate) fn audience(&self) -> &Audience {
        &self.0.output
    }

    /// Adds a warning, unless it is known.
    pub(crate) fn warn(&self, warning: &str) {
        let (warning, mut all) = (line(warning, MAX_PROBLEM_LEN), self.0.warnings.lock());
        if all.len() < MAX_SHOWN && !all.contains(&warning) {
            tracing::warn!("{warning}");
            all.push(warning);
        }
    }

    /// Returns the problems of the home, those of the set-up so far, and the warnings.
    pub(crate) fn problems(&self) -> Vec<String> {
        let report = self.0.report.borrow().clone().unwrap_or_default();
        let warnings = self.0.warnings.lock().clone();
        self.0.notices.iter().cloned().chain(report.problems).chain(warnings).collect()
    }

    pub(crate) fn has_visitors(&self) -> bool {
        *self.0.visitors.lock() > 0
    }

    pub(crate) fn set_ready(&self) {
        self.0.ready.cancel();
    }

    /// Waits until the commands that users must wait for have ended.
    pub(crate) async fn ready(&self) {
        self.0.ready.cancelled().await;
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        *self.0.visitors.lock() -= 1;
    }
}
