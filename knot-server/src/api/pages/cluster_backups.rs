//! The page of the cluster's backups.

use std::collections::BTreeSet;

use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use knot_api::{ClusterBackups, counted, size};
use knot_backups::{cuts::status::Drills, volumes::catalogue};
use knot_core::{clock::Timestamp, model::Snapshot, replica::Replica};

use super::Visitor;
use crate::{
    access::{
        App,
        permissions::{self, Action},
    },
    backups,
    health::BackupHealth,
    pages::{ClusterBackupsPage, PointKind, PointRow, html},
};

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
    let mut rows = [cluster_rows(&state), volume_rows(&app.replica)].concat();
    rows.retain(|row| only.is_none_or(|only| row.kind == only));
    rows.sort_by(|a, b| b.time.cmp(&a.time));
    rows.truncate(MAX_ROWS);
    let health = BackupHealth::collect(&app.replica, Timestamp::now()).unwrap_or_default();
    html(&ClusterBackupsPage { chrome: visitor.chrome, state, health, only, rows })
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

/// Returns a row for the volume backups of each day.
fn volume_rows(replica: &Replica) -> Vec<PointRow> {
    let drills = Drills::of_cluster(replica).into_iter();
    let tested: BTreeSet<_> = drills.filter_map(|drill| drill.outcome.ok()?.snapshot).collect();
    let mut all = catalogue::all(replica);
    all.sort_by_key(|snapshot| snapshot.time);
    let day = |snapshot: &Snapshot| snapshot.time.0.div_euclid(86_400_000);
    let rows = all.chunk_by(|a, b| day(a) == day(b)).filter_map(|day| {
        let spaces: BTreeSet<_> = day.iter().map(|snapshot| snapshot.space).collect();
        Some(PointRow {
            kind: PointKind::Volumes,
            time: day.last()?.time.to_string(),
            what: format!("Files of {}", counted(spaces.len(), "space")),
            size: format!("+{}", size(day.iter().map(|snapshot| snapshot.added).sum())),
            tested: day.iter().filter(|one| tested.contains(&one.reference.to_string())).count(),
            incomplete: day.iter().filter(|snapshot| !snapshot.is_complete()).count(),
        })
    });
    rows.collect()
}
