//! Backs up a space before a restore replaces a part of its files. Restoring from that backup undoes the restore.

use std::time::Duration;

use knot_backups::volumes::catalogue;
use knot_core::{
    model::Space,
    replica::{Changed, Doc},
};
use knot_records::{BackupReason, Snapshot, SpaceBackups};
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};
use tokio::time::timeout;

use super::{Occasion, request_for, why_disabled};

/// How long the backup may take. A client waits for half an hour, and the restore must follow.
const PATIENCE: Duration = Duration::from_secs(15 * 60);

/// Has the home write a backup, and returns it.
pub(super) async fn write(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
) -> Result<Snapshot, Problem> {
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
    let before = record().snapshots;
    request_for(app, caller, space, Occasion::Restore).await?;
    let number = replica.get(space.id()).map_or(u64::MAX, |now| now.backup_request);
    let served = async {
        while catalogue::served(replica, space.id()) < number {
            changes.next().await;
        }
    };
    timeout(PATIENCE, served).await.map_err(|_| refuse("the backup takes too long"))?;
    let SpaceBackups { snapshots, failure, .. } = record();
    if let Some(failure) = failure {
        return Err(refuse(&failure.cause));
    }
    requested_since(&before, snapshots).ok_or_else(|| refuse("the home has found none"))
}

/// Returns the last snapshot that a request has added to a record. Others may follow it, such as those of archives.
fn requested_since(before: &[Snapshot], now: Vec<Snapshot>) -> Option<Snapshot> {
    now.into_iter().rfind(|one| {
        matches!(one.reason, BackupReason::Requested | BackupReason::BeforeRestore)
            && before.iter().all(|known| known.reference != one.reference)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoint_is_neither_an_earlier_backup_nor_one_that_follows_it() {
        use BackupReason::{Archived, BeforeRestore, Changed};
        let snapshot = |(id, reason): (&str, BackupReason)| {
            let mut one = Snapshot { reason, ..Snapshot::default() };
            id.clone_into(&mut one.reference.id);
            one
        };
        let all = [("1", BeforeRestore), ("2", BeforeRestore), ("3", Archived), ("4", Changed)]
            .map(snapshot);
        assert_eq!(requested_since(&all[..1], all.to_vec()).as_ref(), Some(&all[1]));
        assert_eq!(requested_since(&all[..2], all.to_vec()), None);
    }
}
