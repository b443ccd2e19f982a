//! The page of a space: its state, settings, usage and logs.

use std::collections::BTreeMap;

use askama::Template;

use super::{Chrome, ParameterField, ServerChoice, SpaceRow, VolumeRow, status::Status};
use knot_api::{
    GenerationLogs, UsageSample,
    ports::{Access, Ports},
    size,
};

/// Width of a chart: the minutes of a day.
const MINUTES: usize = 24 * 60;
/// How many minutes a chart combines into one point, with their maximum.
const STEP: usize = 5;
/// Height of a chart.
const HEIGHT: u64 = 100;

/// `/spaces/{id}`.
#[derive(Template)]
#[template(path = "space.html")]
pub struct SpacePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The space, as in the list of spaces.
    pub space: SpaceRow,
    /// Further properties of the space.
    pub facts: SpaceFacts,
    /// The settings that the user may change; `None` if the user may not.
    pub settings: Option<Settings>,
    /// The template's parameters with the space's values. They can be edited if `settings` is set.
    pub parameters: Vec<ParameterField>,
    /// The users that the space is shared with; `None` if the user may not change that.
    pub sharing: Option<Sharing>,
    /// The servers that the space can move to; `None` if the user may not move it.
    pub placing: Option<MoveTargets>,
    /// Whether users start the agent by hand, and this user may see the command.
    pub by_hand: bool,
    /// Volumes of the space.
    pub volumes: Vec<VolumeRow>,
    /// Resource usage over the last day.
    pub charts: Vec<Chart>,
    /// Why there is no usage data.
    pub usage_problem: Option<String>,
    /// The start that `log` belongs to.
    pub generation: Option<String>,
    /// The startup log.
    pub log: String,
    /// Why there is no log.
    pub log_problem: Option<String>,
    /// Earlier starts that have logs, newest first.
    pub earlier: Vec<GenerationLogs>,
    /// Ports of the space, and their URLs.
    pub ports: Ports,
}

impl SpacePage {
    /// Returns what the script shows for each state.
    fn statuses(&self) -> Vec<(String, Status)> {
        Status::all_of_spaces().collect()
    }
}

/// Further properties of a space, as text.
#[derive(Clone, Debug, Default)]
pub struct SpaceFacts {
    /// Creation time, in RFC 3339 format.
    pub created: String,
    /// The current generation; empty before the first start.
    pub generation: String,
    /// Config hash of the running generation; empty before the first start.
    pub config_hash: String,
    /// The driver that runs the space; may be empty.
    pub driver: String,
    /// Alternative names, each with its port.
    pub alt_names: BTreeMap<String, u64>,
    /// The spaces that must be running before this one starts, as id and name.
    pub depends_on: Vec<(String, String)>,
}

/// Settings of a space that the user may change.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Fields with a conflict. Saving writes them even if they are unchanged, which resolves the
    /// conflict.
    pub in_conflict: Vec<String>,
    /// All spaces that this one may depend on, including those that it does.
    pub dependencies: Vec<Dependency>,
}

impl Settings {
    /// Whether a field has a conflict.
    fn conflicts(&self, field: &str) -> bool {
        self.in_conflict.iter().any(|one| one == field)
    }
}

/// A possible dependency of a space.
#[derive(Clone, Debug)]
pub struct Dependency {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Whether the space depends on it.
    pub chosen: bool,
}

/// The users that a space is shared with, for users who may change that.
#[derive(Clone, Debug, Default)]
pub struct Sharing {
    /// Each user's id and name.
    pub users: Vec<(String, String)>,
    /// The users who may accept the space as their own, as id and name.
    pub offered_to: Vec<(String, String)>,
}

/// The servers that a space can move to.
#[derive(Clone, Debug, Default)]
pub struct MoveTargets {
    /// The servers that could be the space's home, without the current one.
    pub servers: Vec<ServerChoice>,
    /// The outcome of a recovery with the newest files; `None` if it needs empty volumes or a server.
    pub recovery: Option<knot_api::Recovery>,
    /// The backups that a recovery can restore, newest first, as id and description.
    pub backups: Vec<(String, String)>,
}

/// A chart of one resource over a day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chart {
    /// The resource.
    pub title: &'static str,
    /// The latest value.
    pub now: String,
    /// The maximum.
    pub max: String,
    /// The line, as an SVG path: x counts minutes, y runs from 0 at the top to 100.
    pub line: String,
    /// The area below the line, as an SVG path.
    pub area: String,
}

impl Chart {
    /// Returns the charts for these samples; none if there are no samples.
    pub fn of(day: &[UsageSample]) -> Vec<Self> {
        if day.is_empty() {
            return Vec::new();
        }
        let percent = |millicpus: u64| format!("{} % of a CPU", millicpus / 10);
        let mut charts = vec![
            Self::new("CPU", day.iter().map(|sample| sample.millicpus).collect(), percent),
            Self::new("Memory", day.iter().map(|sample| sample.memory).collect(), size),
        ];
        if day.iter().any(|sample| sample.disk.is_some()) {
            let disk = day.iter().map(|sample| sample.disk.unwrap_or_default()).collect();
            charts.push(Self::new("Disk", disk, size));
        }
        charts
    }

    fn new(title: &'static str, values: Vec<u64>, show: impl Fn(u64) -> String) -> Self {
        let most = values.iter().copied().max().unwrap_or(0);
        let first = MINUTES.saturating_sub(values.len());
        let points = values.chunks(STEP).enumerate().map(|(at, values)| {
            let value = values.iter().copied().max().unwrap_or(0);
            let height = value.saturating_mul(HEIGHT).checked_div(most).unwrap_or(0);
            format!("{} {}", first + at * STEP, HEIGHT.saturating_sub(height))
        });
        let line = format!("M{}", points.collect::<Vec<_>>().join("L"));
        let now = show(values.last().copied().unwrap_or(0));
        Self { title, now, max: show(most), area: format!("{line}V{HEIGHT}H{first}z"), line }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_minutes_are_on_the_right_and_the_maximum_on_top() {
        let sample =
            |millicpus| UsageSample { at: String::new(), millicpus, memory: 5 << 20, disk: None };
        assert!(Chart::of(&[]).is_empty());
        let day = [0, 0, 0, 0, 0, 500, 100, 0, 0, 0, 250].map(sample);
        let charts = Chart::of(&day);
        assert_eq!(charts[0].line, "M1429 100L1434 0L1439 50");
        assert_eq!(charts[0].area, "M1429 100L1434 0L1439 50V100H1429z");
        assert_eq!((&*charts[0].now, &*charts[0].max), ("25 % of a CPU", "50 % of a CPU"));
        assert_eq!(charts[1].now, "5 MiB");
    }
}
