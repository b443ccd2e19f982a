//! The documents of one type, read by key or id and edited as plain structs.

mod documents;
mod edits;
mod outcome;
mod updates;

use std::{ops::Deref, sync::Arc};

pub use documents::{At, Documents};
pub use edits::Edits;
pub use outcome::{Outcome, Saved};
use parking_lot::Mutex;
pub use updates::{Update, Updates};

use crate::{
    error::Error,
    id::{Author, Id},
    replica::{Batch, Committed, EditError, Replica, keys},
    schema::{Edit, Editable, Elements, Entity, Field, Scalar},
};

/// How often `upsert` starts over because the document was deleted at the same moment.
const MAX_UPSERT_ATTEMPTS: usize = 64;

/// The documents of type `E`, with edits. It dereferences to [`Documents`], which reads them.
///
/// An edit passes a copy of the document to a closure, and writes only what the closure has changed.
/// It returns once the change is on this node's disk. Closures run one at a time, perhaps on another
/// thread, so they must be quick. A closure that returns an error or panics writes nothing.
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

/// The document that an edit writes.
enum Target<E> {
    New,
    Key(String),
    Existing(At<E>),
}

/// The caller's closure until it runs, and then its result.
struct Call<F, O: Outcome> {
    change: Option<F>,
    result: Option<Result<O::Value, O::Error>>,
    refusal: Option<Error>,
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
    pub async fn insert<O: Outcome>(
        &self,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Result<Saved<E, O::Value>, O::Error> {
        self.write(Target::New, None, change).await
    }

    /// Edits the document with a natural key, and creates it first if there is none.
    ///
    /// Nodes that create a key at the same time write the same document. After a deletion, the key
    /// gets a new, empty document.
    ///
    /// # Errors
    /// The closure returns an error, or the change cannot be stored.
    pub async fn upsert<O: Outcome>(
        &self,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Result<Saved<E, O::Value>, O::Error> {
        self.write(Target::Key(key.into()), None, change).await
    }

    /// Edits an existing document.
    ///
    /// # Errors
    /// There is no such document, the closure returns an error, or the change cannot be stored.
    pub async fn edit<O: Outcome>(
        &self,
        at: impl Into<At<E>>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Result<Saved<E, O::Value>, O::Error> {
        self.write(Target::Existing(at.into()), None, change).await
    }

    /// Like [`Collection::edit`], and resolves the conflict of one key, even if the closure keeps its
    /// value. [`Doc::conflicts`](crate::replica::Doc::conflicts) names such keys.
    ///
    /// # Errors
    /// The key has no conflict, or the edit fails.
    pub async fn resolve<O: Outcome>(
        &self,
        at: impl Into<At<E>>,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Result<Saved<E, O::Value>, O::Error> {
        self.write(Target::Existing(at.into()), Some(key.into()), change).await
    }

    /// Removes an element from a set or a map, even if it has not arrived on this node. In a
    /// `[RemovalWins]` field, the removal then beats a concurrent addition.
    ///
    /// # Errors
    /// There is no such document, or the change cannot be stored.
    pub async fn revoke<S: Elements<E>>(
        &self,
        at: impl Into<At<E>>,
        field: S,
        element: impl Into<S::Key>,
    ) -> Result<Committed<E>, Error> {
        let (at, key) = (at.into(), field.key_of(&element.into()));
        let revoke = self.replica().edit(self.find(&at)?, self.author, |edit| {
            edit.force_key(key, Scalar::Null);
            Ok(())
        });
        revoke.await.map_err(|error| at.explain(error))
    }

    /// Deletes a document permanently. The deletion beats all concurrent edits of the document.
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

    /// Returns the concurrent values of a text, merged by line; see [`Replica::propose`]. To accept
    /// the result, write it with [`Collection::resolve`].
    ///
    /// # Errors
    /// There is no such document, or its history cannot be read.
    pub async fn propose(
        &self,
        at: impl Into<At<E>>,
        field: Field<E, String>,
    ) -> Result<Option<String>, Error> {
        let id = self.find(&at.into())?;
        Ok(self.replica().propose(id, field).await?)
    }

    fn find(&self, at: &At<E>) -> Result<Id<E>, Error> {
        self.replica().check_declared::<E>()?;
        self.shown(at).map(|doc| doc.id()).ok_or_else(|| at.not_found())
    }

    async fn write<O, F>(
        &self,
        target: Target<E>,
        conflict: Option<String>,
        change: F,
    ) -> Result<Saved<E, O::Value>, O::Error>
    where
        O: Outcome,
        F: FnOnce(&mut E) -> O + Send + 'static,
    {
        let call = Call::<F, O> { change: Some(change), result: None, refusal: None };
        let call = Arc::new(Mutex::new(call));
        let edit = |key: Option<String>| {
            let (call, conflict) = (Arc::clone(&call), conflict.clone());
            move |edit: &mut Edit<'_, E>| call.lock().run(edit, key, conflict)
        };
        let (replica, author) = (self.replica(), self.author);
        let written = match &target {
            Target::New => replica.create(author, edit(None)).await.map_err(Error::from),
            Target::Existing(at) => {
                let id = self.find(at)?;
                replica.edit(id, author, edit(None)).await.map_err(|error| at.explain(error))
            }
            Target::Key(key) => {
                let mut attempts = 1..MAX_UPSERT_ATTEMPTS;
                loop {
                    let id = replica.id_for_key(key);
                    match replica.put(id, author, edit(Some(key.clone()))).await {
                        // The closure has not run.
                        Err(EditError::Deleted(_)) if attempts.next().is_some() => {}
                        written => break written.map_err(Error::from),
                    }
                }
            }
        };
        let mut call = call.lock();
        match (call.result.take(), written) {
            (Some(Err(error)), _) => Err(error),
            (_, Err(error)) => Err(call.refusal.take().unwrap_or(error).into()),
            (Some(Ok(value)), Ok(committed)) => Ok(Saved::new(value, committed)),
            (None, Ok(_)) => Err(Error::from(refused()).into()),
        }
    }
}

impl<F, O: Outcome> Call<F, O> {
    /// Runs the closure, also writes the natural `key`, and resolves the `conflict`.
    fn run<E: Editable>(
        &mut self,
        edit: &mut Edit<'_, E>,
        key: Option<String>,
        conflict: Option<String>,
    ) -> Result<(), EditError>
    where
        F: FnOnce(&mut E) -> O,
    {
        if let Some(key) = key {
            edit.set_key(keys::KEY.to_owned(), Scalar::Text(key));
        }
        if let Some(conflict) = conflict {
            if !edit.key_has_conflict(&conflict) {
                self.refusal = Some(Error::NoConflict(conflict));
                return Err(refused());
            }
            let current = edit.stored(&conflict).cloned().unwrap_or(Scalar::Null);
            edit.set_key(conflict, current);
        }
        let change = self.change.take().ok_or_else(refused)?;
        let mut result = None;
        let stored = edit.update(|doc| result = Some(change(doc).into_result()));
        self.result = result;
        match self.result {
            Some(Ok(_)) => Ok(stored?),
            _ => Err(refused()),
        }
    }
}

/// Returns the error that ends an edit whose real error is in its [`Call`].
fn refused() -> EditError {
    EditError::Refused("the edit was refused".to_owned())
}
