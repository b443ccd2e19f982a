//! The documents of one type, read by key or id and edited as plain structs.

mod completeness;
mod conflicts;
mod differences;
mod documents;
mod edits;
mod history;
mod outcome;
mod saving;
mod seeds;
mod updates;
mod write;

use std::ops::Deref;

pub use differences::{ConcurrentValue, Difference, PathConflict};
pub use documents::{At, Documents};
pub use edits::Edits;
pub use history::HistoryEntry;
pub use outcome::{Outcome, Saved};
pub use saving::Saving;
pub use updates::{Update, UpdateStream, Updates};
use write::{Purpose, Target};

use crate::{
    error::Error,
    id::{Author, Id},
    replica::{Batch, Committed, Doc, Precondition, Replica},
    schema::{Editable, Elements, Entity, Resettable},
};

/// The documents of type `E`, with edits. It dereferences to [`Documents`], which reads them.
///
/// An edit passes a copy of the document to a closure, and writes only what the closure has changed.
/// It returns once the change is on this node's disk. Closures run one at a time, perhaps on another
/// thread, so they must be quick. A closure that returns an error or panics writes nothing.
///
/// While a node is catching up or restored, it cannot tell that a document does not exist. So a call that names a document
/// which it lacks fails with `Error::NotCurrent`, also one that would create it. `insert` and `seed` still work.
#[derive(Clone, Debug)]
pub struct Collection<E> {
    documents: Documents<E>,
    author: Author,
}

impl Replica {
    /// Returns the documents of a type that the schema declares.
    pub fn all<E: Entity>(&self) -> Collection<E> {
        Collection { documents: Documents::new(self.clone()), author: Author::Server(self.me()) }
    }
}

impl<E> Deref for Collection<E> {
    type Target = Documents<E>;

    fn deref(&self) -> &Documents<E> {
        &self.documents
    }
}

impl<E: Editable> Collection<E> {
    /// Returns the same collection, with another author for the history than this node.
    #[must_use]
    pub fn by(&self, author: Author) -> Self {
        Self { documents: self.documents.clone(), author }
    }

    /// Creates a document with a new id.
    ///
    /// # Errors
    /// The closure returns an error, or the change cannot be stored.
    pub fn insert<O: Outcome>(
        &self,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(self.write(Target::New, Purpose::Edit, change))
    }

    /// Edits the document with a natural key, and creates it first if there is none.
    ///
    /// Nodes that create a key at the same time write the same document. After a deletion, the key
    /// gets a new, empty document.
    ///
    /// # Errors
    /// The closure returns an error, or the change cannot be stored.
    pub fn upsert<O: Outcome>(
        &self,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(self.write(Target::Key(key.into()), Purpose::Edit, change))
    }

    /// Like [`Collection::upsert`], for up to 8 MiB in any number of keys, as from an [import](crate::interchange::import).
    ///
    /// This node stores all of it or nothing. Above the limits of an ordinary edit, **other nodes may see a part of it for a while.**
    ///
    /// # Errors
    /// The closure returns an error, or the change cannot be stored. Each value must still fit into an ordinary edit.
    pub fn upsert_large<O: Outcome>(
        &self,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(self.write(Target::Key(key.into()), Purpose::Large, change))
    }

    /// Gives the document with a natural key this value, such as the body of a `PUT`, but **changes no counter** that
    /// the document has, and lowers no `[LargestWins]` value. Only a new document, entry or item starts with the counts of `value`.
    ///
    /// Otherwise this is an [`upsert`](Collection::upsert) with `*doc = value`, which would subtract all additions since
    /// the value was read. It writes only the differences, so give each list of structs a [key](crate::schema::List#keys).
    ///
    /// # Errors
    /// The change cannot be stored.
    pub async fn assign(&self, key: impl Into<String>, value: E) -> Result<Saved<E>, Error> {
        self.write(Target::Key(key.into()), Purpose::Assign, |doc: &mut E| *doc = value).await
    }

    /// Creates the document with a natural key. Of simultaneous calls on one node, one succeeds. Another node can still
    /// create it at the same time, and then both documents merge.
    ///
    /// # Errors
    /// This node has such a document ([`Error::Exists`]), or the change cannot be stored.
    pub async fn create(&self, key: impl Into<String>, value: E) -> Result<Saved<E>, Error> {
        self.write(Target::Key(key.into()), Purpose::Create, |doc: &mut E| *doc = value).await
    }

    /// Edits an existing document.
    ///
    /// # Errors
    /// There is no such document, the closure returns an error, or the change cannot be stored.
    pub fn edit<O: Outcome>(
        &self,
        at: impl Into<At<E>>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(self.write(Target::Existing(at.into()), Purpose::Edit, change))
    }

    /// Like [`Collection::edit`], but only if this node still has the state that you have read. Another node can
    /// still edit the document at the same time.
    ///
    /// # Errors
    /// The document has changed since ([`EditError::Outdated`](crate::replica::EditError::Outdated)), or the
    /// edit fails.
    pub fn edit_if_unchanged<O: Outcome>(
        &self,
        seen: &Doc<E>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(unchanged(seen).scope(self.edit(seen, change)))
    }

    /// Edits a document as it was when you read it, as for a form that a user has filled in since. The closure gets that
    /// state, and its changes merge with all later ones as if they were concurrent: texts keep the words of both, and a
    /// field that both have changed gets a conflict.
    ///
    /// If the document has changed since, this loads its recent history, and each counter that you change gains a key.
    ///
    /// # Errors
    /// The document was deleted, the closure returns an error, or the change cannot be stored.
    pub fn edit_from<O: Outcome>(
        &self,
        seen: &Doc<E>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        Saving::new(self.write(Target::Seen(seen.clone()), Purpose::Edit, change))
    }

    /// Gives a field, or the place that a [path](crate::schema::Path) names, a value, even over an unreadable one; see
    /// [`Edit::reset`]. Every node can do that at once.
    ///
    /// [`Edit::reset`]: crate::schema::Edit::reset
    ///
    /// Of several concurrent resets, one counts. It keeps the additions and items that its node has
    /// not seen. A list takes a `Vec`; convert its `Items` with `into()`.
    ///
    /// A list with [keys](crate::schema::List#keys) is reset like a map. In any other list, a reset replaces all items,
    /// and so drops their concurrent edits and unknown members. Concurrent resets to different values keep the items of each, except
    /// those that one of them has replaced. Equal resets count once if their nodes have seen
    /// equally many earlier resets. Otherwise the items can appear twice until the next reset.
    ///
    /// # Errors
    /// There is no such document or item, or the change cannot be stored.
    pub async fn reset<S: Resettable<E, Value: Send + 'static> + Send + 'static>(
        &self,
        at: impl Into<At<E>>,
        field: S,
        value: S::Value,
    ) -> Result<Committed<E>, Error> {
        let at = at.into();
        let reset =
            self.replica().edit(self.find(&at)?, self.author, |edit| Ok(edit.reset(field, value)?));
        reset.await.map_err(|error| at.explain(error))
    }

    /// Removes an element from a set or a map, even if it has not arrived on this node. In a
    /// `[RemovalWins]` field, the removal then beats a concurrent addition. A [path](crate::schema::Path) names
    /// such a field inside an item, or inside an entry that has not arrived either.
    ///
    /// # Errors
    /// There is no such document or item of a list, or the change cannot be stored.
    pub async fn revoke<S: Elements<E>>(
        &self,
        at: impl Into<At<E>>,
        field: S,
        element: impl Into<S::Key>,
    ) -> Result<Committed<E>, Error> {
        let (at, route, key) = (at.into(), field.route(), field.key_of(&element.into()));
        let revoke = self
            .replica()
            .edit(self.find(&at)?, self.author, move |edit| Ok(edit.revoke_in(&route, &key)?));
        revoke.await.map_err(|error| at.explain(error))
    }

    /// Deletes a document permanently. The deletion beats all concurrent edits of the document. The content stays
    /// on every node for the type's [retention](Entity::RETENTION).
    ///
    /// # Errors
    /// There is no such document, or the deletion cannot be stored.
    pub async fn delete(&self, at: impl Into<At<E>>) -> Result<Committed<E>, Error> {
        let at = at.into();
        let id = self.find(&at)?;
        let mut batch = Batch::new(self.author);
        edits::delete_with_superseded(self.replica(), id, &mut batch);
        self.replica().commit_large(batch).await?.get(id).ok_or_else(|| at.not_found())
    }

    /// Like [`Collection::delete`], but only if this node still has the state that you have read.
    ///
    /// # Errors
    /// The document has changed since, or the deletion fails.
    pub async fn delete_if_unchanged(&self, seen: &Doc<E>) -> Result<Committed<E>, Error> {
        unchanged(seen).scope(self.delete(seen)).await
    }

    /// Deletes a document, and removes its content and history from every node and observer that learns of this;
    /// see [`Replica::erase`]. The document can have been deleted already. This also erases all earlier
    /// documents of its natural key that this node knows of, however you name the document.
    ///
    /// `erase` returns once this node has overwritten the rows. Each member and observer does the
    /// same when it learns of the erasure, and drops concurrent edits of that document. Like an edit, an erasure is
    /// lost with its only disk, unless you wait with `durable_on`. A type's retention period
    /// ends up to a minute late, and counts only on nodes that declare the type.
    ///
    /// SQLite can keep stray copies of rows that it has moved, so an erasure also rewrites the
    /// whole file. Edits wait meanwhile, and it needs memory and disk space of the file's size. A
    /// node pauses twenty times as long as a rewrite took, and then serves all erasures of that
    /// time with one; an idle node skips the pause after a rewrite of under 250 ms. An observer
    /// rewrites its file after each deletion or withdrawn record; after a pause, with its next
    /// update or its stop.
    ///
    /// Erasure does not reach undeleted copies that lack the key, or that this node has not
    /// received yet. A restored member erases the document again once it reaches the others.
    ///
    /// # Errors
    /// This node is catching up or has never known such a document, or the erasure cannot be stored.
    pub async fn erase(&self, at: impl Into<At<E>>) -> Result<Committed<E>, Error> {
        let (at, mut batch) = (at.into(), Batch::new(self.author));
        self.replica().check_declared::<E>()?;
        self.replica().check_salvaged()?;
        let all = self.to_erase(&at);
        let last = *all.last().ok_or_else(|| self.absent(&at))?;
        all.into_iter().for_each(|id| batch.erase(id));
        let writes = self.replica().commit_large(batch).await.map_err(|error| at.explain(error))?;
        writes.get(last).ok_or_else(|| at.not_found())
    }

    fn find(&self, at: &At<E>) -> Result<Id<E>, Error> {
        self.replica().check_declared::<E>()?;
        self.shown(at).map(|doc| doc.id()).ok_or_else(|| self.absent(at))
    }
}

impl<E: Entity> Collection<E> {
    /// Returns the id of a document that may have been deleted. A key names its latest document.
    fn find_last(&self, at: &At<E>) -> Result<Id<E>, Error> {
        self.replica().check_declared::<E>()?;
        match at {
            At::Key(key) => self.replica().last_with_key(key).ok_or_else(|| self.absent(at)),
            At::Id(id) => Ok(*id),
        }
    }
}

fn unchanged<E: Entity>(seen: &Doc<E>) -> Precondition {
    Precondition::new(seen.id().into(), seen.heads())
}
