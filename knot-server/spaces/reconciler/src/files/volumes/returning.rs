//! Keeps an unused volume from returning to a shared space if its files can be older than a share. Only its owner may
//! decide that, and not a template or a repository.

use std::collections::BTreeMap;

use knot_core::{
    id::{DocId, Id, Kind},
    model::{Space, SystemVolume, Template, User, Volume},
    replica::{Doc, EditError},
};
use knot_facts::{
    failure::Failure,
    guests::{entitled, hides_old_files},
    volumes::old_files,
};

use crate::context::Context;

/// The kind of the subjects of these records. No document has this kind.
const KIND: Kind = Kind::new("dropped-shares");

/// The record: the [entitled] guests at the time when a volume was dropped.
type Shares = BTreeMap<Id<User>, u64>;

fn subject(volume: Id<Volume>) -> DocId {
    DocId { kind: KIND, uuid: volume.uuid() }
}

/// Records which guests have had a volume that is being dropped.
pub(super) async fn note_drop(
    context: &Context,
    space: &Doc<Space>,
    volume: Id<Volume>,
) -> Result<(), EditError> {
    if !hides_old_files(space) {
        return Ok(());
    }
    context
        .replica
        .publish_record(subject(volume), &entitled(&context.replica, space.id(), space))
        .await
}

/// Refuses a start with this `template` if it would give guests such a volume.
pub(super) fn check(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
) -> Result<(), Failure> {
    if !hides_old_files(space) {
        return Ok(());
    }
    let now = space.numbered_shares();
    let covers = |then: &Shares| now.iter().all(|(guest, number)| then.get(guest) == Some(number));
    for name in old_files(&context.replica, space) {
        let Some(path) = template.volumes.get(&name) else { continue };
        let drops = context.replica.all_records(subject(Volume::id_of(space.id(), &name)));
        if SystemVolume::parse(&name).is_none() && !drops.iter().any(|(_, then)| covers(then)) {
            let space = &space.name;
            return Err(Failure(format!(
                "the space would use volume {name} again, which can have files from before a share: its owner \
                 can allow that with `knot volume attach {space}:{name} {space} {path}`, or give up the files with \
                 `knot volume delete {space}:{name}`"
            )));
        }
    }
    Ok(())
}
