//! Erases a document; see [`erasure`](super::erasure).

use super::{Batch, Committed, EditError, Replica};
use crate::{
    id::{Author, ChangeHash, DocId, Id},
    schema::Entity,
};

impl Replica {
    /// Deletes a document if it still exists, and removes its content and its history from the store.
    /// Every server and observer does the same when it learns of this. The document cannot be undeleted.
    ///
    /// The tombstone stays, with the id, the author and the time of the deletion. So do all backups. Each
    /// server withdraws its own record about the document; that of a removed server stays.
    ///
    /// # Errors
    /// This server knows neither the document nor its tombstone, or the commit fails.
    pub async fn erase<E: Entity>(
        &self,
        id: Id<E>,
        author: Author,
    ) -> Result<Committed<E>, EditError> {
        let mut batch = Batch::new(author);
        batch.erase(id);
        self.commit(batch).await?;
        Ok(Committed { id, heads: vec![ChangeHash::TOMBSTONE] })
    }

    /// Returns whether this server has learned that a document was erased.
    pub fn is_erased(&self, doc: impl Into<DocId>) -> bool {
        let doc = doc.into();
        self.shown.read(|index| index.tombstones.contains_key(&doc) && index.must_erase(doc))
    }
}
