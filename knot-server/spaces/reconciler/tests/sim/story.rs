//! The events of a simulation, for the report of a failure.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The names of the servers.
pub(crate) const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];
/// Maximum number of events that a report shows.
const MAX_SHOWN: usize = 120;

/// One line for each event, with its virtual time. Clones share the lines.
#[derive(Clone)]
pub(crate) struct Story {
    began: Instant,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Story {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), lines: Arc::default() }
    }

    pub(crate) fn add(&self, event: impl fmt::Display) {
        tracing::info!("{event}");
        self.lines.lock().push(format!("{:8.2} s  {event}", self.began.elapsed().as_secs_f64()));
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.lines.lock();
        let hidden = lines.len().saturating_sub(MAX_SHOWN);
        if hidden > 0 {
            writeln!(f, "({hidden} earlier events)")?;
        }
        lines[hidden..].iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}
