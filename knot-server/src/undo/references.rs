//! Replaces the ids of deleted documents by those under which they were undeleted.

use std::collections::BTreeMap;

use knot_core::{
    id::{DocId, Id},
    model::{Group, Secret, Space, Template, User, Variable, Volume},
    replica::{Batch, Doc, Replica, difference},
    schema::{Entity, Fields, Scalar},
};
use uuid::Uuid;

use super::fields::field_of;
use crate::names::deletions::successors;

/// The fields whose keys or values contain ids, between slashes.
const REFERENCES: &[&str] = &[
    "consent",
    "depends_on",
    "forwards",
    "members",
    "offers",
    "owner",
    "ownership",
    "port_access",
    "shares",
    "space",
    "template",
    "templates",
];

/// The new id of each undeleted document, by its old one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Successors(BTreeMap<Uuid, Uuid>);

impl Successors {
    /// Finds all undeleted documents, including those that were deleted again.
    pub(crate) fn read(replica: &Replica) -> Self {
        let kinds = [
            successors::<Space>,
            successors::<Template>,
            successors::<User>,
            successors::<Variable>,
        ];
        Self(kinds.iter().flat_map(|of| of(replica)).collect())
    }

    pub(crate) fn add<E>(&mut self, old: Id<E>, new: Id<E>) {
        self.0.insert(old.uuid(), new.uuid());
    }

    /// Returns the last id that a document has had.
    pub(crate) fn latest<E>(&self, id: Id<E>) -> Id<E> {
        let chain = std::iter::successors(self.0.get(&id.uuid()), |id| self.0.get(id));
        chain.take(self.0.len()).last().map_or(id, |last| Id::from_uuid(*last))
    }

    /// Returns the ids that a live document has had, including its current one.
    pub(crate) fn all_ids<E>(&self, id: Id<E>) -> impl Iterator<Item = Id<E>> {
        let old = self.0.keys().copied().map(Id::from_uuid);
        old.filter(move |old| self.latest(*old) == id).chain([id])
    }

    /// Returns the fields of a document, with the latest id in each reference.
    pub(crate) fn follow(&self, fields: &Fields) -> Fields {
        let part = |part: &str| {
            part.parse().map_or_else(|_| part.to_owned(), |id| self.latest::<()>(id).to_string())
        };
        let text = |text: &str| text.split('/').map(part).collect::<Vec<_>>().join("/");
        let entry = |(key, value): (&String, &Scalar)| match value {
            _ if !REFERENCES.contains(&field_of(key)) => (key.clone(), value.clone()),
            Scalar::Text(value) => (text(key), Scalar::Text(text(value))),
            _ => (text(key), value.clone()),
        };
        fields.iter().map(entry).collect()
    }

    /// Lets a batch update the references in all live documents.
    pub(crate) fn redirect(&self, replica: &Replica, batch: &mut Batch) {
        let mut volumes = replica.list::<Volume>();
        // The id of a declared volume derives from its space, so the new space has another document.
        volumes.retain(|volume| !volume.is_declared(volume.id()));
        self.redirect_in(volumes, batch);
        self.redirect_in(replica.list::<Space>(), batch);
        self.redirect_in(replica.list::<Group>(), batch);
        self.redirect_in(replica.list::<Secret>(), batch);
    }

    /// Lets a batch update the references in one document, which the batch may have created.
    pub(crate) fn redirect_one(&self, doc: DocId, batch: &mut Batch) {
        let successors = self.clone();
        batch.put_fields(doc, move |now| difference(now, &successors.follow(now)));
    }

    fn redirect_in<E: Entity>(&self, documents: Vec<Doc<E>>, batch: &mut Batch) {
        let old: Vec<_> = self.0.keys().map(Uuid::to_string).collect();
        let names_old = |text: &str| old.iter().any(|old| text.contains(old));
        let may_refer = |(key, value): (&String, &Scalar)| {
            names_old(key) || matches!(value, Scalar::Text(text) if names_old(text))
        };
        let candidates = documents.iter().filter(|doc| doc.fields().iter().any(may_refer));
        for doc in candidates.filter(|doc| self.follow(doc.fields()) != *doc.fields()) {
            self.redirect_one(doc.id().into(), batch);
        }
    }
}
