//! Batches: writes to several documents that this server commits together.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
};

use tokio::sync::oneshot;
use uuid::Uuid;

use super::{
    CommitError, EditError, EditFn, MAX_DOCUMENTS, Replica, Writes,
    core::{Input, Write},
    creating, edit_fn,
    index::Entry,
};
use crate::{
    clock::Timestamp,
    id::{Author, DocId, Id, Kind},
    schema::{Edit, Entity, Fields, Puts, Scalar},
};

/// Maximum number of documents in one commit of [`Replica::commit_large`]. All other writes wait for
/// the commit.
const MAX_LARGE_BATCH: usize = 1_024;

/// Writes to several documents, which [`Replica::commit`] stores in one commit or not at all.
///
/// A batch is not a transaction of the cluster. Readers of this server see all of it at once, also
/// after a crash. **Peers may see a part of it for a while,** or permanently if this server's disk is
/// lost. Each document merges with concurrent edits by itself.
///
/// ```
/// # use knot_core::{id::{Author, Id}, replica::{Batch, EditError, Replica}};
/// # knot_core::entity! {
/// #     /// A task.
/// #     pub struct Task("task", 1) {
/// #         /// The task in one line.
/// #         title: Field<String>,
/// #     }
/// # }
/// # async fn split(replica: &Replica, old: Id<Task>, author: Author) -> Result<(), EditError> {
/// let mut batch = Batch::new(author);
/// for title in ["write the code", "write the tests"] {
///     batch.create::<Task, _>(move |task| {
///         task.set(Task::title, title.to_owned());
///         Ok(())
///     });
/// }
/// batch.delete(old);
/// let token = replica.commit(batch).await?.token();
/// # Ok(())
/// # }
/// ```
///
/// The closures run during the commit, in order. Each sees what earlier ones have written to its
/// document. If a batch edits a document and deletes it, the edit is not kept.
#[must_use = "a batch writes nothing until it is committed"]
pub struct Batch {
    author: Author,
    writes: Vec<Write>,
    /// The kinds of the typed edits, which the schema must declare.
    kinds: BTreeSet<Kind>,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let documents = self.documents();
        f.debug_struct("Batch")
            .field("author", &self.author)
            .field("documents", &documents)
            .finish()
    }
}

impl Batch {
    /// Creates an empty batch of an author.
    pub fn new(author: Author) -> Self {
        Self { author, writes: Vec::new(), kinds: BTreeSet::new() }
    }

    /// Adds the creation of a document, and returns its id. Other writes of the batch can refer to it.
    pub fn create<E, F>(&mut self, edit: F) -> Id<E>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        let id = Id::from_uuid(Uuid::now_v7());
        self.put(id, edit);
        id
    }

    /// Adds an edit that creates the document if it does not exist.
    pub fn put<E, F>(&mut self, id: Id<E>, edit: F)
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.kinds.insert(E::KIND);
        self.writes.push(Write::Edit {
            doc: id.into(),
            must_exist: false,
            edit: creating(edit_fn(edit)),
        });
    }

    /// Adds an edit of an existing document.
    pub fn edit<E, F>(&mut self, id: Id<E>, edit: F)
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.kinds.insert(E::KIND);
        self.writes.push(Write::Edit { doc: id.into(), must_exist: true, edit: edit_fn(edit) });
    }

    /// Adds an edit of a document of any kind; see [`Replica::put_fields`].
    pub fn put_fields(
        &mut self,
        doc: DocId,
        puts: impl FnOnce(&Fields) -> BTreeMap<String, Scalar> + Send + 'static,
    ) {
        self.writes.push(Write::Edit { doc, must_exist: false, edit: fields_fn(puts) });
    }

    /// Adds the creation of a copy, unless another server's copy has arrived. Each null in `fields` is written as a removal.
    #[doc(hidden)]
    pub fn put_copy(&mut self, doc: DocId, fields: Fields) {
        let edit: EditFn = Box::new(move |now: Option<&Entry>| {
            let has_arrived = now.is_some_and(|now| !now.view.fields.is_empty());
            Ok(copy_puts(if has_arrived { Fields::new() } else { fields }))
        });
        self.writes.push(Write::Edit { doc, must_exist: false, edit });
    }

    /// Adds a deletion. The document must exist, or have been deleted already.
    pub fn delete<E: Entity>(&mut self, id: Id<E>) {
        self.writes.push(Write::Delete(id.into()));
    }

    /// Adds an [erasure](Replica::erase). The document must exist, or have been deleted already.
    pub fn erase<E: Entity>(&mut self, id: Id<E>) {
        self.writes.push(Write::Erase(id.into()));
    }

    fn documents(&self) -> BTreeSet<DocId> {
        self.writes.iter().map(Write::doc).collect()
    }

    /// Splits the writes, in their order, into parts of at most `limit` documents.
    fn into_parts(self, limit: usize) -> Vec<Vec<Write>> {
        let (mut parts, mut part, mut documents) = (Vec::new(), Vec::new(), BTreeSet::new());
        for write in self.writes {
            if documents.insert(write.doc()) && documents.len() > limit {
                parts.push(mem::take(&mut part));
                documents = [write.doc()].into();
            }
            part.push(write);
        }
        parts.extend(Some(part).filter(|part| !part.is_empty()));
        parts
    }
}

impl Replica {
    /// Stores all writes of a batch in one commit, or none. Returns once they are durable on this
    /// server.
    ///
    /// # Errors
    /// Fails if the batch has more than [`MAX_DOCUMENTS`] documents, which is as many as a causality
    /// token covers. Otherwise returns the error of the first write that fails; see
    /// [`Replica::edit`]. If the commit itself fails, the store has either all writes or none.
    pub async fn commit(&self, batch: Batch) -> Result<Writes, EditError> {
        match batch.documents().len() {
            ..=MAX_DOCUMENTS => self.commit_large(batch).await,
            documents => Err(EditError::TooManyDocuments(documents)),
        }
    }

    /// Like [`Replica::commit`], for any number of documents. A token covers only some of them;
    /// [`Replica::copies`] waits for all.
    ///
    /// Each 1,024 documents are one commit, in the order of the batch. So put the write last that
    /// marks the work as done.
    ///
    /// # Errors
    /// Fails if a write or a commit fails. Earlier commits remain.
    pub async fn commit_large(&self, batch: Batch) -> Result<Writes, EditError> {
        batch.kinds.iter().try_for_each(|kind| self.check_kind(*kind))?;
        // The document may be in a later part.
        super::precondition::for_write(|doc| batch.documents().contains(&doc));
        let (author, mut all) = (batch.author, Writes::default());
        for writes in batch.into_parts(MAX_LARGE_BATCH) {
            let (reply, response) = oneshot::channel();
            let reply = Box::new(move |outcome| drop(reply.send(outcome)));
            let input = Input::Batch { writes, author, time: Timestamp::now(), reply };
            self.submit(input).await?;
            for (doc, heads) in response.await.map_err(|_| CommitError::Stopped)?? {
                Writes::add_to_current(doc, &heads);
                all.add(doc, &heads);
            }
        }
        Ok(all)
    }
}

/// Converts an edit of untyped fields to the form that the core accepts.
pub(super) fn fields_fn(
    puts: impl FnOnce(&Fields) -> BTreeMap<String, Scalar> + Send + 'static,
) -> EditFn {
    Box::new(move |now| {
        let mut puts = Puts::from(puts(now.map_or(&Fields::new(), |now| &now.view.fields)));
        puts.intents.is_large = true;
        Ok(puts)
    })
}

/// Returns the writes that create a copy. Its nulls are forced, because a new document has no key that they would change.
pub(super) fn copy_puts(fields: Fields) -> Puts {
    let removals = fields.iter().filter(|(_, value)| **value == Scalar::Null);
    let forced = removals.map(|(key, _)| key.clone()).collect();
    let mut puts = Puts { forced, ..Puts::from(fields) };
    puts.intents.has_any_size = true;
    puts
}
