//! The backups of a space.

pub mod aside;
pub mod files;

use knot_api::{SpaceBackup, SpaceBackups, counted, size};
use knot_backups::{
    keepers::keeper_of,
    volumes::{catalogue, newer_work::pending, retention::why_kept},
};
use knot_core::{model, replica::Doc};
use knot_facts::{backups::backlog, setbacks};
use knot_records::{BackupProgress, Snapshot};
use knot_server_rules::spaces::{backups, before_share::is_hidden, former_owners::is_withheld};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, SpaceAction},
    },
    app::{App, cluster::server_name},
};

/// The problem of a damaged backup.
const DAMAGED: &str = "the backup is damaged: a restore names the files that it cannot read";

/// Returns the backups of a space as a caller may see them.
pub fn show(app: &App, caller: &Caller, space: &Doc<model::Space>) -> SpaceBackups {
    // Problems contain the names of files, and the output of commands.
    let may_enter = permissions::may(caller, space, SpaceAction::Enter);
    let reasons = why_kept(&app.replica, space.id());
    let work = pending(&app.replica, space);
    let backup = |snapshot: Snapshot| SpaceBackup {
        newer_work: work.iter().any(|one| one.reference == snapshot.reference),
        set_aside: None,
        problems: match may_enter && !is_withheld(&app.replica, Some(caller), space, &snapshot) {
            true => {
                let damage = snapshot.damaged.then(|| DAMAGED.to_owned());
                damage.into_iter().chain(snapshot.problems.iter().cloned()).collect()
            }
            false => Vec::new(),
        },
        refusal: may_enter
            .then(|| backups::refusal(app, caller, space, &snapshot))
            .flatten()
            .map(|one| one.detail),
        kept_as: reasons
            .get(&snapshot.reference)
            .into_iter()
            .flatten()
            .map(ToString::to_string)
            .collect(),
        size: snapshot.bytes(),
        complete: snapshot.is_intact(),
        keeper: keeper_of(&snapshot.reference).map(|keeper| server_name(app, keeper)),
        id: snapshot.reference.id,
        repository: snapshot.reference.repository,
        time: snapshot.time.to_string(),
        reason: snapshot.reason.to_string(),
        files: snapshot.files,
        added: snapshot.added,
    };
    let (replica, subject) = (&app.replica, knot_records::SpaceBackups::subject(space.id()));
    let disabled = backups::why_disabled(app, space);
    // Read first, so that the rest includes the result of a request that this counts as served.
    let requested =
        disabled.is_none() && space.backup_request > catalogue::served(replica, space.id());
    let record = replica.record::<knot_records::SpaceBackups>(subject, space.placement.server);
    let progress = replica.presence(subject).pop().map(|(_, BackupProgress { files, bytes })| {
        format!("{} checked, {} read", counted(files, "file"), size(bytes))
    });
    let waiting = backlog::published(replica, space.id(), space.placement.server);
    let progress = progress.or(waiting.filter(|_| requested).map(|one| one.delay.to_string()));
    let is_awaited = requested || progress.is_some();
    let mut snapshots = catalogue::of_space(replica, space.id());
    snapshots.retain(|one| !is_hidden(caller, space, one));
    let mut rows = Vec::from_iter(snapshots.into_iter().map(backup));
    // Clocks do not decide the order of backups, so sorting could change it.
    for set in aside::all(app, caller, space) {
        let place = rows.iter().position(|one| one.time < set.time).unwrap_or(rows.len());
        rows.insert(place, set);
    }
    SpaceBackups {
        backups: rows,
        deleting: backups::aside::being_removed(app, caller, space),
        disabled,
        requested,
        progress: setbacks::of(replica, space.id()).filter(|_| is_awaited).or(progress),
        failure: record.and_then(|record| Some(record.failure?.cause)),
    }
}
