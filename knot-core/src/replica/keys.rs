//! Documents with a natural key, which can be created again after a deletion.
//!
//! A deleted id is never used again. So an id consists of a hash of the key and the number of earlier
//! deletions, and all ids of one key are adjacent. A replica that lacks a tombstone can hold several
//! live documents of a key; the one with the highest number supersedes the others.

use std::ops::RangeInclusive;

use uuid::Uuid;

pub(crate) use super::typed::KEY;
use super::{Doc, Replica, index::Index};
use crate::{
    id::{DocId, Id},
    schema::{Entity, Scalar},
};

/// The bits of an id that hold the number of earlier deletions.
const NUMBER: u128 = u32::MAX as u128;

/// Returns all ids of the same key as `uuid`.
pub(crate) fn family(uuid: Uuid) -> RangeInclusive<Uuid> {
    let bits = if is_derived(uuid) { NUMBER } else { 0 };
    Uuid::from_u128(uuid.as_u128() & !bits)..=Uuid::from_u128(uuid.as_u128() | bits)
}

fn is_derived(uuid: Uuid) -> bool {
    uuid.get_version_num() == 8
}

/// Returns the id of the first document of a key.
fn first<E: Entity>(key: &str) -> DocId {
    let hash = Id::<E>::from_natural_key(&[KEY.as_bytes(), key.as_bytes()]).uuid();
    DocId { kind: E::KIND, uuid: *family(hash).start() }
}

fn family_of(doc: DocId) -> RangeInclusive<DocId> {
    let (start, end) = family(doc.uuid).into_inner();
    DocId { uuid: start, ..doc }..=DocId { uuid: end, ..doc }
}

/// Returns the live documents of the same key as `doc`, oldest first.
pub(super) fn live(index: &Index, doc: DocId) -> impl DoubleEndedIterator<Item = DocId> {
    index.documents.range(family_of(doc)).map(|(doc, _)| *doc)
}

/// Returns the latest deleted document of the same key as `doc`.
fn last_deleted(index: &Index, doc: DocId) -> Option<DocId> {
    index.tombstones.range(family_of(doc)).next_back().map(|(doc, _)| *doc)
}

/// Returns whether a later document of the same key is known. This one was then deleted, even if its
/// tombstone has not arrived.
pub(super) fn is_superseded(index: &Index, doc: DocId) -> bool {
    is_derived(doc.uuid) && live(index, doc).next_back().max(last_deleted(index, doc)) > Some(doc)
}

impl<E: Entity> Doc<E> {
    /// Returns the key with which `upsert` has created the document, if it did.
    pub fn natural_key(&self) -> Option<&str> {
        match self.fields().get(KEY) {
            // An undeleted copy has the field, but another id.
            Some(Scalar::Text(key)) if is_derived(self.id().uuid()) => Some(key),
            _ => None,
        }
    }
}

impl Replica {
    /// Returns the id of the current document of a key, or the id with which it would be created.
    pub(crate) fn id_for_key<E: Entity>(&self, key: &str) -> Id<E> {
        let first = first::<E>(key);
        let (live, deleted) =
            self.shown.read(|index| (live(index, first).next_back(), last_deleted(index, first)));
        let after_deleted =
            deleted.map(|doc| Uuid::from_u128(doc.uuid.as_u128().saturating_add(1)));
        let latest = live.map(|doc| doc.uuid).max(after_deleted).unwrap_or(first.uuid);
        Id::from_uuid(latest.min(*family(first.uuid).end()))
    }

    /// Returns the live documents of a key, oldest first. All but the last are superseded.
    pub(crate) fn live_with_key<E: Entity>(&self, key: &str) -> Vec<Id<E>> {
        self.live_in_family(Id::from_uuid(first::<E>(key).uuid))
    }

    /// Returns the live documents of the same key as `id`, oldest first.
    pub(crate) fn live_in_family<E: Entity>(&self, id: Id<E>) -> Vec<Id<E>> {
        self.shown.read(|index| live(index, id.into()).map(|doc| Id::from_uuid(doc.uuid)).collect())
    }

    /// Returns whether a later document of the same key is known.
    pub(crate) fn is_superseded(&self, doc: DocId) -> bool {
        self.shown.read(|index| is_superseded(index, doc))
    }
}
