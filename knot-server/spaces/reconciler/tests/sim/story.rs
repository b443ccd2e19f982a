//! The events of a simulation, for the report of a failure.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

/// The names of the servers.
pub(crate) const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];
/// Maximum number of events that a report shows.
const MAX_SHOWN: usize = 120;

/// One line for each event, with its virtual time. Clones share the lines.
#[derive(Clone)]
pub(crate) struct Story {
    began: Instant,
    text: Arc<Mutex<Text>>,
}

#[derive(Default)]
struct Text {
    /// Each line, with the space or volume that it concerns, if there is only one.
    lines: Vec<(Option<Uuid>, String)>,
    /// The subject of new lines that name none.
    subject: Option<Uuid>,
}

impl Story {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), text: Arc::default() }
    }

    pub(crate) fn add(&self, event: impl fmt::Display) {
        let subject = self.text.lock().subject;
        self.add_about(subject, event);
    }

    pub(crate) fn add_about(&self, subject: Option<Uuid>, event: impl fmt::Display) {
        let time = self.began.elapsed().as_secs_f64();
        tracing::info!(subject = subject.map(tracing::field::display), "{time:.2} s: {event}");
        self.text.lock().lines.push((subject, format!("{time:8.2} s  {event}")));
    }

    /// Sets the subject of the events that [`Story::add`] gets from now on.
    pub(crate) fn turn_to(&self, subject: Option<Uuid>) {
        self.text.lock().subject = subject;
    }

    /// Drops the events that concern only other spaces and volumes.
    pub(crate) fn keep_only(&self, subjects: &[Uuid]) {
        self.text
            .lock()
            .lines
            .retain(|(subject, _)| subject.is_none_or(|one| subjects.contains(&one)));
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = &self.text.lock().lines;
        let hidden = lines.len().saturating_sub(MAX_SHOWN);
        if hidden > 0 {
            writeln!(f, "({hidden} earlier events)")?;
        }
        lines[hidden..].iter().try_for_each(|(_, line)| writeln!(f, "{line}"))
    }
}
