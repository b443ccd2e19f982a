//! Imports the data of another database of the same cluster, such as a replaced data directory,
//! that of a removed server, or an old copy.

use std::collections::BTreeSet;

use tokio::sync::{mpsc, oneshot};

use super::{Advance, EditError, Entry, Replica, core::Input};
use crate::{
    doc::{LayerPolicy, Stored},
    id::{Author, ChangeHash, DocId},
    schema::Schema,
    schema::{Fields, Scalar, counter::counter_of},
    store::{Contents, Error as StoreError, Store},
    sync::{DocChanges, Updates},
};

/// The number of documents to read ahead of the writer.
const READ_AHEAD: usize = 16;

/// Statistics of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// Documents in the other database.
    pub documents: usize,
    /// Documents with changes that this server did not hold.
    pub changed: usize,
    /// Deletions that this server did not know.
    pub deleted: usize,
    /// Documents with damaged changes.
    pub damaged: usize,
}

/// An error that ended an import early. The data imported so far remains, and you can repeat the
/// import.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The other database could not be read.
    #[error("cannot read the database to import")]
    Read(#[from] StoreError),
    /// The data could not be written to this replica.
    #[error(transparent)]
    Write(#[from] EditError),
}

/// A part of the other database.
enum ImportItem {
    Document { doc: DocId, updates: Updates, damaged: bool },
    DeletedContent(Updates),
    Rest(Updates),
}

impl Replica {
    /// Merges everything that another database of the cluster holds into this replica.
    ///
    /// Adds edits and deletions that only the other database has. A document deleted in either of
    /// them stays deleted. Opening the other database begins a new run of it.
    ///
    /// # Errors
    /// Fails if the other database cannot be read, or if this one cannot be written.
    pub async fn import(&self, other: Box<dyn Store>) -> Result<Imported, ImportError> {
        let (items, mut next) = mpsc::channel(READ_AHEAD);
        let schema = self.schema.clone();
        let reader = tokio::task::spawn_blocking(move || read(other, &schema, &items));
        let mut imported = Imported::default();
        while let Some(item) = next.recv().await {
            match item {
                ImportItem::Rest(updates) => {
                    let known = |doc| self.shown.read(|index| index.tombstones.contains_key(doc));
                    let new = updates
                        .tombstones
                        .iter()
                        .filter(|tombstone| !known(&tombstone.doc))
                        .count();
                    self.merge(updates).await?;
                    imported.deleted += new;
                }
                ImportItem::DeletedContent(updates) => match self.merge(updates).await {
                    Err(EditError::Invalid(_)) => imported.damaged += 1,
                    merged => merged?,
                },
                ImportItem::Document { doc, updates, damaged } => {
                    let (before, offered) = (self.heads_of(doc), updates.changes.clone());
                    let damaged = match self.merge(updates).await {
                        Err(EditError::Invalid(_)) => true,
                        merged => merged.map(|()| damaged)?,
                    };
                    imported.documents += 1;
                    imported.damaged += usize::from(damaged);
                    imported.changed += usize::from(self.has_gained(doc, before, &offered).await);
                }
            }
        }
        match reader.await {
            Ok(read) => read?,
            Err(_) => return Err(EditError::Commit(super::CommitError::Stopped).into()),
        }
        Ok(imported)
    }

    /// Gives a document of any kind exactly these values, as a new edit. For salvaged documents.
    /// Of a counter, it only adds the totals of writers that the document lacks.
    ///
    /// # Errors
    /// The same as for [`Replica::put`].
    pub async fn overwrite(
        &self,
        doc: DocId,
        mut fields: Fields,
        author: Author,
    ) -> Result<(), EditError> {
        let edit = Box::new(move |entry: Option<&Entry>| {
            for key in entry.iter().flat_map(|entry| entry.view.fields.keys()) {
                if counter_of(key).is_some() {
                    fields.remove(key);
                } else {
                    fields.entry(key.clone()).or_insert(Scalar::Null);
                }
            }
            Ok(fields.into())
        });
        self.ask_edit(doc, false, author, edit).await.map(drop)
    }

    /// Returns whether a document has gained one of the `offered` changes since it had the heads `before`. It may
    /// have gained others at the same time.
    async fn has_gained(
        &self,
        doc: DocId,
        before: Option<Vec<ChangeHash>>,
        offered: &[DocChanges],
    ) -> bool {
        let (from, to) = match (before, self.heads_of(doc)) {
            (Some(from), Some(to)) if from != to => (from.into(), to.into()),
            (from, to) => return from != to,
        };
        let Ok(gained) = self.export(&[Advance { doc, from, to }]).await else { return true };
        let gained = BTreeSet::from_iter(gained.iter().flat_map(|one| &one.changes));
        offered.iter().flat_map(|one| &one.changes).any(|change| gained.contains(change))
    }

    fn heads_of(&self, doc: DocId) -> Option<Vec<ChangeHash>> {
        self.shown.read(|index| Some(index.documents.get(&doc)?.heads.to_vec()))
    }

    /// Merges changes, tombstones and records in one commit, as if a peer had sent them. Ignores the
    /// changes of purged documents. A change whose dependencies are missing waits for them in
    /// memory; [`Replica::holds`] tells whether it is stored.
    ///
    /// This is for changes from [`Replica::export`]. Documents of other automerge programs need an
    /// [import](crate::interchange::import).
    ///
    /// # Errors
    /// The commit failed, or a change is [invalid](EditError::Invalid).
    pub async fn merge(&self, updates: Updates) -> Result<(), EditError> {
        let (reply, response) = oneshot::channel();
        let reply = Box::new(move |outcome| drop(reply.send(outcome)));
        self.send(Input::Import { updates, reply }).await?;
        response.await.map_err(|_| super::CommitError::Stopped)?.map(drop)
    }
}

/// Reads a database, tombstones first. Stops early if the receiver is gone.
fn read(
    mut store: Box<dyn Store>,
    schema: &Schema,
    items: &mpsc::Sender<ImportItem>,
) -> Result<(), StoreError> {
    store.migrate(schema)?;
    let Contents { documents, deleted_documents, tombstones, records, .. } = store.open()?;
    let rest = Updates { tombstones, records, ..Updates::default() };
    if items.blocking_send(ImportItem::Rest(rest)).is_err() {
        return Ok(());
    }
    let deleted = deleted_documents.iter().map(|deleted| (deleted.document.doc, false));
    for (doc, is_live) in documents.iter().map(|document| (document.doc, true)).chain(deleted) {
        let stored = store.load(doc, true)?;
        let (changes, damaged) = changes(&stored);
        let updates = Updates { changes: vec![DocChanges { doc, changes }], ..Updates::default() };
        let item = match is_live {
            true => ImportItem::Document { doc, updates, damaged },
            false => ImportItem::DeletedContent(updates),
        };
        if items.blocking_send(item).is_err() {
            break;
        }
    }
    Ok(())
}

fn changes(stored: &Stored) -> (Vec<bytes::Bytes>, bool) {
    let (document, damaged) = crate::doc::Document::load(stored, LayerPolicy::default());
    (document.changes_since(&[]).unwrap_or_default(), damaged)
}
