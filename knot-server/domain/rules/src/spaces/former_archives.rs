//! Withholds the archives of a space's former owners.
//!
//! An archive records no owner. So histories tell which volumes the space has used since it changed hands.
//! Once a deleted space is purged, its history is gone. Then only an admin can use the archives from before its
//! undelete.
//!
//! The new owner can still delete these archives, and can use later ones.

use knot_backups::volumes::lineage;
use knot_core::{
    clock::Timestamp,
    doc::history::Change,
    id::Id,
    model::{Ownership, Placement, Reattach, Space, Volume},
    replica::{Doc, HistoryError},
    schema::{Entity, Field, FieldValue},
};
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};
use uuid::Uuid;

use super::{
    before_share::check_old_files,
    former_owners::{is_owner, may_use_all},
};
use crate::merge::unreadable;

/// The part of a space's history, under one id, that belongs to its current owner.
struct Tenure {
    /// When the space changed hands; `None` if it has had no other owner under this id.
    given_at: Option<Timestamp>,
    /// The values of `volumes_reset_at` since then, oldest first.
    resets: Vec<Placement>,
}

impl Tenure {
    /// Returns `None` if the history is purged, or ends with another owner.
    fn of(space: &Space, changes: &[Change]) -> Option<Self> {
        let mut tenure = Self { given_at: None, resets: vec![Placement::default()] };
        let mut ownership: Option<Ownership> = None;
        for change in changes {
            let before = ownership;
            ownership = before.max(written(change, Space::ownership));
            tenure.resets.extend(written(change, Space::volumes_reset_at));
            if before.is_some_and(|one| !is_owner(space, one.user)) {
                tenure.given_at = Some(change.time);
                tenure.resets = Vec::from_iter(tenure.resets.pop());
            }
        }
        is_owner(space, ownership?.user).then_some(tenure)
    }

    /// Returns whether a volume has had this id on the engine. `changes` are those of the volume.
    fn has_used(&self, volume: Id<Volume>, changes: &[Change], engine: Uuid) -> bool {
        self.resets.iter().any(|reset| {
            let mut is_used = Volume::engine_id_of(volume, *reset) == engine;
            for change in changes {
                let chosen: Option<Reattach> = written(change, Volume::reattach).flatten();
                if let Some(chosen) = chosen.filter(|one| one.volumes_reset_at == *reset) {
                    let is_since = self.given_at.is_none_or(|time| change.time > time);
                    is_used = chosen.engine == engine || (is_used && is_since);
                }
            }
            is_used
        })
    }
}

/// Refuses an archive of the volume `name` from before the space changed hands.
pub(super) async fn check_volume(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    name: &str,
    engine: Uuid,
) -> Result<(), Problem> {
    check_old_files(caller, space)?;
    if is_exempt(caller, space) {
        return Ok(());
    }
    let ids = Vec::from_iter(lineage::ids(&app.replica, space.id()));
    for id in ids {
        let history = read_changes(app, id).await?;
        let tenure = Tenure::of(space, &history).ok_or_else(|| refusal(space))?;
        let volume = Volume::id_of(id, name);
        if tenure.has_used(volume, &read_changes(app, volume).await?, engine) {
            return Ok(());
        }
        if tenure.given_at.is_some() {
            return Err(refusal(space));
        }
    }
    Ok(())
}

/// Refuses the files of another copy from before the space changed hands.
pub(super) async fn check_copy(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    copy: Placement,
) -> Result<(), Problem> {
    check_old_files(caller, space)?;
    if is_exempt(caller, space) {
        return Ok(());
    }
    let history = read_changes(app, space.id()).await?;
    match Tenure::of(space, &history) {
        Some(tenure) if tenure.given_at.is_none() || tenure.resets.contains(&copy) => Ok(()),
        _ => Err(refusal(space)),
    }
}

/// Returns whether the caller may use all archives, or the space still has its first ownership.
fn is_exempt(caller: &Caller, space: &Space) -> bool {
    may_use_all(caller) || space.ownership.term <= 1
}

fn refusal(space: &Space) -> Problem {
    let detail = format!(
        "cannot use the archive: it can have files that a former owner of {} has deleted; ask an admin",
        space.name
    );
    Problem::new(Code::Forbidden, detail)
}

/// Returns the changes of a document, oldest first; none if it is purged or unknown.
async fn read_changes<E: Entity>(app: &App, id: Id<E>) -> Result<Vec<Change>, Problem> {
    let history = match app.replica.history(id).await {
        Err(HistoryError::Unknown(_)) => return Ok(Vec::new()),
        history => history.map_err(unreadable)?,
    };
    let page = tokio::task::spawn_blocking(move || history.page(None, usize::MAX)).await;
    let Ok(Ok(mut changes)) = page else { return Err(Problem::internal()) };
    changes.reverse();
    Ok(changes)
}

fn written<E, T: FieldValue>(change: &Change, field: Field<E, T>) -> Option<T> {
    let wanted = field.key();
    let (_, value) = change.fields.iter().find(|(key, _)| key == wanted)?;
    T::from_scalar(value)
}
