//! The ids that one space has had. Undeleting gives a space a new id, and its earlier snapshots stay
//! in the records of the old one.

use std::iter::successors;

use knot_core::{
    id::Id,
    model::Space,
    replica::{Doc, Replica},
    schema::Entity as _,
};

/// Maximum number of ids of one space that are followed.
const MAX_IDS: usize = 1_000;

/// Returns an id of a space and all its earlier ones, newest first.
pub fn ids(replica: &Replica, space: Id<Space>) -> impl Iterator<Item = Id<Space>> {
    successors(Some(space), |id| predecessor(replica, *id)).take(MAX_IDS)
}

/// Returns the last id of a space. The space may be deleted under this id too.
pub fn last_id(replica: &Replica, space: Id<Space>) -> Id<Space> {
    let exists = |id: &Id<Space>| replica.get(*id).is_some() || replica.tombstone(*id).is_some();
    let ids = successors(Some(space), |id| Some(Doc::<Space>::successor_id(*id)).filter(exists));
    ids.take(MAX_IDS).last().unwrap_or(space)
}

fn predecessor(replica: &Replica, space: Id<Space>) -> Option<Id<Space>> {
    if let Some(doc) = replica.get(space).or_else(|| replica.deleted(space)) {
        return doc.predecessor();
    }
    // The content of a deleted space is purged, but tombstones are permanent.
    let deleted = replica.tombstones(Space::KIND).into_iter();
    let mut deleted = deleted.map(|one| Id::from_uuid(one.doc.uuid));
    deleted.find(|id| Doc::<Space>::successor_id(*id) == space)
}
