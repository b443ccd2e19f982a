//! Deprecated names in `replica`.

use serde::{Serialize, de::DeserializeOwned};

use super::old_names;
pub use crate::replica::ParseTokenError as Unreadable;
use crate::{
    id::{DocId, Id, Kind, ServerId},
    record::Tombstone,
    replica::{
        CausalityToken, ChangeKind, CommitError, Doc, EditError, Event, HistoryError, Replica,
        ReplicaTask, ServerChange, ServerChanges,
    },
    schema::Entity,
};

old_names! {
    "CausalityToken" pub type Token = CausalityToken;
    "ChangeKind" pub type What = ChangeKind;
    "ReplicaTask" pub type Driver = ReplicaTask;
    "ServerChange" pub type MadeOne = ServerChange;
    "ServerChanges" pub type Made = ServerChanges;
}

impl EditError {
    old_names! { "Deleted" pub fn Dead(doc: DocId) -> Self { Self::Deleted(doc) } }
}

impl<E> Event<E> {
    old_names! { "Unmatched" pub fn Left(doc: Doc<E>) -> Self { Self::Unmatched(doc) } }
}

impl ReplicaTask {
    old_names! { "run_once" pub async fn turn(&mut self) -> bool { self.run_once().await } }
}

impl Replica {
    old_names! {
        "all_deleted" pub fn all_remains<E: Entity>(&self) -> Vec<Doc<E>> { self.all_deleted() }
        "deleted" pub fn remains<E: Entity>(&self, id: Id<E>) -> Option<Doc<E>> { self.deleted(id) }
        "tombstone" pub fn grave<E: Entity>(&self, id: Id<E>) -> Option<Tombstone> {
            self.tombstone(id)
        }
        "tombstones" pub fn graves(&self, kind: Kind) -> Vec<Tombstone> { self.tombstones(kind) }
        "changes_by_server"
        pub async fn made_by(&self, server: ServerId, limit: usize) -> Result<Made, HistoryError> {
            self.changes_by_server(server, limit).await
        }
        "send_root" pub async fn probe(&self, peer: ServerId) -> Result<(), CommitError> {
            self.send_root(peer).await
        }
        "publish_record" pub async fn observe<T: Serialize>(
            &self,
            subject: impl Into<DocId>,
            value: &T,
        ) -> Result<(), EditError> {
            self.publish_record(subject, value).await
        }
        "publish_presence" pub async fn present<T: Serialize>(
            &self,
            subject: impl Into<DocId>,
            value: Option<&T>,
        ) -> Result<(), EditError> {
            self.publish_presence(subject, value).await
        }
        "record" pub fn observed<T: DeserializeOwned>(
            &self,
            subject: impl Into<DocId>,
            by: ServerId,
        ) -> Option<T> {
            self.record(subject, by)
        }
        "all_records" pub fn all_observed<T: DeserializeOwned>(
            &self,
            subject: impl Into<DocId>,
        ) -> Vec<(ServerId, T)> {
            self.all_records(subject)
        }
    }
}
