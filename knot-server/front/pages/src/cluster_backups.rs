//! The page of the cluster's backups.

mod days;

use std::{collections::BTreeSet, fmt::Write as _, time::Duration};

use askama::Template;
use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use knot_api::{
    ClusterBackups,
    routes::{KeeperMode, Keepers},
    size,
};
use knot_core::clock::Timestamp;
use knot_server_http::html::html_with_value;
use knot_server_monitoring::{
    backups,
    health::{BackupHealth, keepers, span},
};
use knot_server_state::{
    access::permissions::{self, Action},
    app::App,
};

use super::{Chrome, visitor::Visitor};
use crate::servers::ShownFinding as _;

/// The height of the chart, and of its highest bar or its goal, in the units of the picture.
const CHART: (u64, u64) = (64, 60);
/// The distance from one bar to the next.
const PITCH: usize = 20;

/// `/backups`: the results of drills, the restore points, and the schedule.
#[derive(Template)]
#[template(path = "cluster_backups.html")]
pub struct ClusterBackupsPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The settings and the drills.
    pub state: ClusterBackups,
    /// The last successes.
    pub health: BackupHealth,
    /// The filter of the restore points.
    pub only: Option<PointKind>,
    /// The restore points, newest first.
    pub rows: Vec<PointRow>,
}

/// The content of a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointKind {
    /// The cluster's data.
    Cluster,
    /// The files of spaces.
    Volumes,
}

/// A backup of cluster data, or the volume backups of one day.
#[derive(Clone, Debug)]
pub struct PointRow {
    /// What it has.
    pub kind: PointKind,
    /// Its time, in the form of RFC 3339.
    pub time: String,
    /// What it has, in words.
    pub what: String,
    /// Its size, with the unit.
    pub size: String,
    /// The number of its backups that a drill has restored.
    pub tested: usize,
    /// The number of its backups that lack files.
    pub incomplete: usize,
}

impl ClusterBackupsPage {
    /// Returns the SVG paths of the goal, and of a bar for each drill's time to restore.
    fn chart(&self) -> (String, String) {
        let times: Vec<_> =
            self.state.drills.iter().rev().filter_map(|drill| drill.rto_ms).collect();
        let goal = self.health.rto_goal.as_secs() * 1_000;
        let top = times.iter().copied().fold(goal.max(1), u64::max);
        let height = |millis: u64| (millis.saturating_mul(CHART.1) / top).max(3);
        let mut bars = String::new();
        for (n, time) in times.into_iter().enumerate() {
            write!(bars, "M{} {}v-{}h12V{1}z", 4 + n * PITCH, CHART.0, height(time)).ok();
        }
        (format!("M0 {}h240", CHART.0 - height(goal)), bars)
    }

    fn bytes(count: &u64) -> String {
        size(*count)
    }

    fn span(duration: &Duration) -> String {
        span(*duration)
    }

    /// Returns the choices for a duration, in seconds and in words: the usual ones and the current one.
    fn choices(current: &Option<u64>, usual: &[u64]) -> Vec<(u64, String)> {
        let all: BTreeSet<_> = usual.iter().chain(current).copied().collect();
        let label = |seconds| {
            if seconds == 0 { "Never".to_owned() } else { span(Duration::from_secs(seconds)) }
        };
        all.into_iter().map(|seconds| (seconds, label(seconds))).collect()
    }
}

/// The number of restore points on the page.
const MAX_ROWS: usize = 60;

pub(super) async fn show(
    State(app): State<App>,
    visitor: Visitor,
    RawQuery(query): RawQuery,
) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Backups) {
        return visitor.show_problem(problem);
    }
    let only = match query.as_deref() {
        Some("of=cluster") => Some(PointKind::Cluster),
        Some("of=volumes") => Some(PointKind::Volumes),
        _ => None,
    };
    let state = backups::show(app.keys.keyring());
    let mut rows = [cluster_rows(&state), days::rows(&app.replica)].concat();
    rows.retain(|row| only.is_none_or(|only| row.kind == only));
    rows.sort_by(|a, b| b.time.cmp(&a.time));
    rows.truncate(MAX_ROWS);
    let health = BackupHealth::collect(&app.replica, Timestamp::now()).unwrap_or_default();
    let page = ClusterBackupsPage { chrome: visitor.chrome, state, health, only, rows };
    html_with_value(&page, "keepers", &keepers::show(&app.replica))
}

fn cluster_rows(state: &ClusterBackups) -> Vec<PointRow> {
    let row = |time: &String, what: &str, size, tested| PointRow {
        kind: PointKind::Cluster,
        time: time.clone(),
        what: what.to_owned(),
        size,
        tested,
        incomplete: 0,
    };
    let latest = state.last_backup.iter().map(|time| row(time, "Latest changes", String::new(), 0));
    let bases =
        state.points.iter().map(|one| row(&one.time, "Cluster", size(one.size), one.tested.into()));
    latest.chain(bases).collect()
}
