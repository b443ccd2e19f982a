//! Volumes that a space has stopped using. Attaching one brings earlier files into a space.

use knot_core::{
    id::Id,
    model::{Space, Tree, Volume},
    replica::{Doc, Replica},
};
use knot_records::{AsideRecord, AsideSet};

use crate::indexes::volumes_of;

/// Returns whether a volume has been in a space, and is now unused or detached.
pub fn is_put_away(volume: &Doc<Volume>) -> bool {
    if volume.is_declared(volume.id()) {
        return volume.dropped && volume.path.is_empty();
    }
    // A volume gets this field from its first space, and is empty until then.
    volume.space.uuid().is_nil() && volume.fields().contains_key(Volume::space.key())
}

/// Returns the volumes that were put away, and are attached to a space whose home has not mounted them since.
pub fn returning(replica: &Replica, space: Id<Space>) -> Vec<Doc<Volume>> {
    let mut all = volumes_of(replica, space);
    all.retain(|one| one.is_returning && one.is_attached(one.id()));
    all
}

/// Returns the set in which a space has last left a volume, even if that is attached again. If there is none, the result
/// names no user.
pub fn last_set(replica: &Replica, space: Id<Space>, tree: &Tree) -> AsideSet {
    let (records, key) =
        (replica.all_records::<AsideRecord>(AsideRecord::subject(space)), tree.to_string());
    let sets = records.iter().filter_map(|(_, record)| record.set_of(&key));
    sets.max_by_key(|set| set.last_used).cloned().unwrap_or_default()
}

/// Like [`last_set`], if no space has used the volume since. Detaching a volume records no set, so the result for one that
/// has been attached names no user.
pub fn untouched_set(replica: &Replica, space: Id<Space>, tree: &Tree) -> AsideSet {
    let volume = replica.get(tree.volume(space));
    match volume.is_some_and(|one| one.fields().contains_key(Volume::is_returning.key())) {
        true => AsideSet::default(),
        false => last_set(replica, space, tree),
    }
}
