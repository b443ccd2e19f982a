//! Backs up a space before a restore replaces a part of its files. Restoring from that backup undoes the restore.

use std::time::Duration;

use knot_backups::volumes::catalogue;
use knot_core::{
    model::Space,
    replica::{Changed, Committed, Doc},
};
use knot_records::{Snapshot, SpaceBackups};
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};
use tokio::time::timeout;

use super::{Occasion, request_for, why_disabled};

/// How long the backup may take. A client waits for half an hour, and the restore must follow.
const PATIENCE: Duration = Duration::from_secs(15 * 60);

/// Has the home write a backup, and returns it with the edit that has asked for it.
pub(super) async fn write(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
) -> Result<(Snapshot, Committed<Space>), Problem> {
    let (replica, subject) = (&app.replica, SpaceBackups::subject(space.id()));
    let refuse = |why: &str| {
        let name = &space.name;
        let detail = format!(
            "nothing was restored, because today's files cannot be backed up first: {why}; to get the \
             earlier files beside them, run `knot backup restore {name} --new NAME`"
        );
        Problem::new(Code::UpstreamFailed, detail)
    };
    if let Some(why) = why_disabled(app, space) {
        return Err(refuse(&why));
    }
    let mut changes = replica.watch_where(move |changed| changed == Changed::Record(subject));
    let record =
        || replica.record::<SpaceBackups>(subject, space.placement.server).unwrap_or_default();
    let before = record().snapshots.pop().map(|last| last.reference);
    let request = request_for(app, caller, space, Occasion::Restore).await?;
    let number = replica.get(space.id()).map_or(u64::MAX, |now| now.backup_request);
    let served = async {
        while catalogue::served(replica, space.id()) < number {
            changes.next().await;
        }
    };
    timeout(PATIENCE, served).await.map_err(|_| refuse("the backup takes too long"))?;
    let SpaceBackups { mut snapshots, failure, .. } = record();
    let written = snapshots.pop().filter(|last| Some(&last.reference) != before.as_ref());
    match failure {
        Some(failure) => Err(refuse(&failure.cause)),
        None => Ok((written.ok_or_else(|| refuse("the home has found none"))?, request)),
    }
}
