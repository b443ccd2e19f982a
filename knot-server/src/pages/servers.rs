//! The page of servers.

use askama::Template;
use knot_core::model::ObservedState;

use super::{Chrome, status::Status};
use crate::health::{Contact, Finding, Overview, ServerOverview, Severity};

/// A rack shows its spaces as up to three rows of twelve squares.
const COLUMNS: usize = 12;
const MAX_CELLS: usize = 3 * COLUMNS;
/// The distance from one square to the next, in the units of the picture.
const PITCH: usize = 8;

/// `/servers`: the members of the cluster, and what is wrong with them.
#[derive(Template)]
#[template(path = "servers.html")]
pub struct ServersPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// All servers.
    pub overview: Overview,
    /// Whether the user manages servers. Others see no findings, which name users and databases.
    pub may_manage: bool,
}

/// A square in a rack.
struct Cell {
    tone: &'static str,
    x: usize,
    y: usize,
}

impl ServerOverview {
    /// Returns a square for each space, or for each few if there are many.
    fn cells(&self) -> Vec<Cell> {
        let mut states: Vec<_> = self.spaces.iter().map(|(state, n)| (tone(*state), *n)).collect();
        states.sort_unstable();
        let tones = states.into_iter().flat_map(|((_, tone), n)| std::iter::repeat_n(tone, n));
        let tones = tones.step_by(self.space_count().div_ceil(MAX_CELLS).max(1));
        let cell = |(n, tone)| Cell {
            tone: if self.is_online() { tone } else { "unreachable" },
            x: n % COLUMNS * PITCH,
            y: n / COLUMNS * PITCH + 3,
        };
        tones.enumerate().map(cell).collect()
    }

    fn memory_percent(&self) -> u64 {
        (self.reserved.saturating_mul(100) / self.status.memory.max(1)).min(100)
    }
}

/// Returns the position and the colour of a state in a rack.
fn tone(state: ObservedState) -> (u8, &'static str) {
    match state {
        ObservedState::Failed => (0, "failed"),
        ObservedState::Provisioning | ObservedState::Starting => (1, "starting"),
        ObservedState::Running => (2, "running"),
        _ => (3, "stopped"),
    }
}

impl Finding {
    /// Returns the name of both its colour and its icon.
    pub(super) fn tone(&self) -> &'static str {
        match self.severity {
            Severity::Problem => "failed",
            Severity::Warning => "warning",
        }
    }
}
