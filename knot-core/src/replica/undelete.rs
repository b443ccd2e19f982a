//! Undelete: copies the readable content of a deleted document to a new one.

use std::{collections::BTreeMap, time::Duration};

use uuid::Uuid;

use super::{
    Committed, Doc, EditError, EditFn, HistoryError, Incomplete, Replica,
    batch::{copy_puts, fields_fn},
    keys::KEY,
};
use crate::{
    doc::history::History,
    id::{Author, ChangeHash, DocId, Id},
    schema::{Entity, Field, Fields, PREDECESSOR, Scalar, counter::with_totals},
};

/// How long to wait for the last changes of a deleted document.
const WAIT: Duration = Duration::from_secs(2);

/// An error that prevented an undelete. No document was created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UndeleteError {
    /// This server has no tombstone of the document.
    #[error("document `{0}` was not deleted, as far as this server knows")]
    NotDeleted(DocId),
    /// The document was deleted, and its content has been purged.
    #[error("cannot undelete `{0}`: this server no longer has its content")]
    NothingLeft(DocId),
    /// This server may lack changes of the document. Try again later, or on another server.
    #[error("cannot undelete `{0}` yet")]
    Incomplete(DocId, #[source] Incomplete),
    /// The new document could not be written.
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl<E: Entity> Doc<E> {
    /// The field in which an undeleted document of any type can name the deleted one.
    pub const PREDECESSOR: Field<E, Option<Id<E>>> = Field::new(PREDECESSOR);

    /// Returns the value of [`Doc::PREDECESSOR`].
    pub fn predecessor(&self) -> Option<Id<E>> {
        Self::PREDECESSOR.read(&self.entry.view.to_arc().fields)
    }

    /// Returns an id for the undeleted copy of a document, the same on every server. Unlike
    /// [`Doc::predecessor`], it still links the two after their content has been purged.
    pub fn successor_id(deleted: Id<E>) -> Id<E> {
        Id::from_natural_key(&[b"undeleted", deleted.uuid().as_bytes()])
    }
}

impl Replica {
    /// Copies the last state of a deleted document to a new document with a new id.
    ///
    /// The old id stays deleted, and its history is not copied: the new document begins with a
    /// change by `author`. Counters keep their counts, and lists their items. The copy gets the natural
    /// key, unless another document has it by now. Each call creates another copy.
    ///
    /// If two servers give the key a document concurrently, their documents merge. Two copies merge like concurrent
    /// writes of all their values and removals: a revocation in either one holds, and one total of each counter
    /// counts. The counts and items of an `upsert` add to those of the copy.
    ///
    /// # Errors
    /// Fails if the document was not deleted, if its content has been purged or is
    /// [incomplete](Replica::last_state), if this version [cannot tell a value](Doc::check_rules), or if the
    /// copy cannot be written.
    pub async fn undelete<E: Entity>(
        &self,
        id: Id<E>,
        author: Author,
    ) -> Result<Committed<E>, UndeleteError> {
        let (doc, heads) = self.undelete_document(id.into(), author).await?;
        Ok(Committed { id: Id::from_uuid(doc.uuid), heads })
    }

    /// Undeletes a document of any kind, including kinds unknown to the schema. Returns the new
    /// document and its heads.
    ///
    /// # Errors
    /// The same as for [`Replica::undelete`].
    pub async fn undelete_document(
        &self,
        doc: DocId,
        author: Author,
    ) -> Result<(DocId, Vec<ChangeHash>), UndeleteError> {
        let complete = self.wait_for_last_state(doc, WAIT).await;
        complete.map_err(|why| UndeleteError::Incomplete(doc, why))?;
        let (by_key, fields) = self.copy_of_deleted(doc)?;
        if let Some(new) = by_key {
            let history = self.history(doc).await.map_err(HistoryError::of_edit)?;
            let edit = Self::writing_copy(fields.clone(), Some(&history));
            match self.ask_edit(new, false, author, edit).await {
                // Another write has taken the key.
                Err(EditError::Refused(_) | EditError::Deleted(_)) => {}
                written => return Ok((new, written?)),
            }
        }
        let new = DocId { uuid: Uuid::now_v7(), ..doc };
        Ok((new, self.ask_edit(new, false, author, Self::writing_copy(fields, None)).await?))
    }

    /// Returns the id that gives an undeleted copy its natural key, if that is free, and the values of the copy.
    pub(crate) fn copy_of_deleted(
        &self,
        doc: DocId,
    ) -> Result<(Option<DocId>, Fields), UndeleteError> {
        let (is_deleted, content) = self.shown.read(|index| {
            let view = index.deleted.get(&doc).map(|(entry, _)| entry.view.to_arc());
            (index.tombstones.contains_key(&doc), view)
        });
        if !is_deleted {
            return Err(UndeleteError::NotDeleted(doc));
        }
        let view = content.ok_or(UndeleteError::NothingLeft(doc))?;
        self.schema.check_rules(doc.kind, &view).map_err(EditError::from)?;
        let mut fields = with_totals(&view.fields);
        fields.retain(|_, value| *value != Scalar::Null);
        if fields.is_empty() {
            return Err(UndeleteError::NothingLeft(doc));
        }
        let by_key = fields.get(KEY).and_then(|_| self.free_in_family(doc));
        Ok((by_key.map(|uuid| DocId { uuid, ..doc }), fields))
    }

    /// Returns the edit that creates a copy, unless its id is taken by then.
    ///
    /// A copy with a natural key needs the original's `history`, to repeat its removals. It may merge with the copy of a
    /// server that has not seen them.
    pub(crate) fn writing_copy(mut fields: Fields, history: Option<&History>) -> EditFn {
        let removals = history.map(|history| history.removals(&fields));
        fields.extend(removals.unwrap_or_default());
        let puts = copy_puts(fields);
        Box::new(move |existing| match existing {
            Some(_) => Err(EditError::Refused("another document has taken the key".to_owned())),
            None => Ok(puts),
        })
    }

    /// Edits or creates a document of any kind, and returns its new heads. `puts` receives the current
    /// fields, and returns the values to write: up to 8 MiB, and any number of removals. Above the limits of an edit,
    /// other servers may see a part of them for a while.
    ///
    /// # Errors
    /// The same as for [`Replica::put`].
    pub async fn put_fields(
        &self,
        doc: DocId,
        author: Author,
        puts: impl FnOnce(&Fields) -> BTreeMap<String, Scalar> + Send + 'static,
    ) -> Result<Vec<ChangeHash>, EditError> {
        self.ask_edit(doc, false, author, fields_fn(puts)).await
    }
}
