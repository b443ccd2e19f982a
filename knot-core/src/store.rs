//! The durable log of a replica: changes, tombstones and records, and the views computed from the
//! changes.

pub mod memory;
pub mod sqlite;

use std::{error::Error as StdError, sync::Arc};

use bytes::Bytes;

use crate::{
    clock::Timestamp,
    doc::{Compaction, Stored, StoredChange},
    id::{ChangeHash, DocId, Kind, ServerId},
    record::{Record, Tombstone},
    schema::{Schema, View},
};

/// The state of a document without its changes, as a starting replica reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredDocument {
    /// The document.
    pub doc: DocId,
    /// The heads of the changes that the replica holds.
    pub heads: Vec<ChangeHash>,
    /// The view at these heads; `None` if it is no longer known and must be computed again.
    pub view: Option<Arc<View>>,
    /// The version of the type's declaration that computed the view.
    pub schema: u32,
}

/// A deleted document whose content is still readable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedDocument {
    /// The document's last state.
    pub document: StoredDocument,
    /// The time when this server learned of the deletion, by its clock.
    pub since: Timestamp,
}

/// Everything that a replica reads when it starts.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// All live documents.
    pub documents: Vec<StoredDocument>,
    /// All deleted documents that have not been purged.
    pub deleted_documents: Vec<DeletedDocument>,
    /// All tombstones.
    pub tombstones: Vec<Tombstone>,
    /// All records.
    pub records: Vec<Record>,
    /// The subjects and servers of the records that were left out because they are damaged.
    pub damaged_records: Vec<(DocId, ServerId)>,
    /// The documents that were committed or deleted last, newest last. About 256 are enough;
    /// duplicates are allowed.
    pub recent: Vec<DocId>,
    /// The number of this run, one more than at the previous open.
    pub run: u64,
}

/// An atomic write: on success all of it is durable, otherwise none. The store applies the fields
/// in their order.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// New changes and their documents.
    pub changes: Vec<(DocId, StoredChange)>,
    /// Documents with new heads or a new view.
    ///
    /// A view follows from the changes, so a store may write it later. After a crash, the store
    /// then returns `None` for the view.
    pub documents: Vec<StoredDocument>,
    /// Documents whose stored changes are replaced by fewer, larger rows.
    pub compactions: Vec<(DocId, Compaction)>,
    /// New tombstones, with the time when this server learned of each deletion. The document's
    /// state becomes its deleted content. A tombstone comes again with each later state.
    pub tombstones: Vec<(Tombstone, Timestamp)>,
    /// New records, and newer versions of existing ones.
    pub records: Vec<Record>,
    /// Deleted documents whose content is removed. Their tombstones stay. The store should also overwrite the
    /// bytes, in its logs too.
    pub purges: Vec<DocId>,
}

/// Number of recently committed documents that a store returns from [`Store::open`].
const MAX_RECENT_DOCUMENTS: u16 = 256;

impl Transaction {
    /// Returns the documents that the transaction writes or deletes.
    fn touched(&self) -> impl Iterator<Item = DocId> {
        let written = self.documents.iter().map(|document| document.doc);
        written.chain(self.tombstones.iter().map(|(tombstone, _)| tombstone.doc))
    }

    /// Returns whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
            && self.documents.is_empty()
            && self.compactions.is_empty()
            && self.tombstones.is_empty()
            && self.records.is_empty()
            && self.purges.is_empty()
    }
}

/// An error of the store. The operation had no effect, except that a failed commit may be in doubt:
/// the caller must then discard the documents concerned from memory and load them again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process has the database open.
    #[error("the database {0} is in use by another process; stop that process first")]
    InUse(String),
    /// The database has a format that no release has written. Nothing was changed.
    #[error(
        "cannot read database format {found}: no release wrote it, and this version reads \
         format {known}; run the build that wrote it, or start with an empty data directory"
    )]
    TooOld {
        /// The format found.
        found: i64,
        /// The format that this version reads.
        known: i64,
    },
    /// The database was written by a later version. Nothing was changed.
    #[error(
        "cannot read database format {found}: this version reads up to {known}; run the version that wrote it"
    )]
    TooNew {
        /// The format found.
        found: i64,
        /// The newest format that this version knows.
        known: i64,
    },
    /// Another process has taken over the database. This one must stop, and must not be restarted
    /// automatically.
    #[error(
        "another process has taken over the database {0}; give each server a database of its own"
    )]
    Taken(String),
    /// Two types of the schema have the same kind. Nothing was changed.
    #[error("two types have the kind `{0}`: give your type another kind")]
    Redeclared(Kind),
    /// The database server cannot be reached. The store keeps trying to connect.
    #[error("cannot reach the database")]
    Away(#[source] Box<dyn StdError + Send + Sync>),
    /// The database has lost data that it had acknowledged. Repeating the operation does not help.
    #[error("the database is damaged")]
    Damaged(#[source] Box<dyn StdError + Send + Sync>),
    /// Reading or writing the database failed.
    #[error("database error while {what}")]
    Failed {
        /// The operation, as a gerund such as `committing`.
        what: &'static str,
        /// The cause.
        #[source]
        source: Box<dyn StdError + Send + Sync>,
    },
}

/// The number and the bytes of a stored [`Memo`](crate::replica::Memo).
pub type MemoRow = (u64, Vec<u8>);

/// A durable store. Calls block, and come one at a time.
pub trait Store: Send {
    /// Converts data of an earlier release. A replica calls this before [`Store::open`].
    ///
    /// If `schema` has a type of its own under the kind of one of knot's types, the fields of these
    /// documents stay as they are. So a store that wraps another one should pass this call on.
    fn migrate(&mut self, _schema: &Schema) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the new hash of a change that a migration has rewritten. Clients may still name the old
    /// one in their causality tokens.
    fn successor(&mut self, _change: ChangeHash) -> Option<ChangeHash> {
        None
    }

    /// Returns everything that a replica needs to start. Each call begins a new run.
    fn open(&mut self) -> Result<Contents, Error>;

    /// Like [`Store::open`], but passes the live documents to `each` instead of returning them. A
    /// replica calls this one.
    ///
    /// Implement it to read one document at a time: a start then needs much less memory.
    fn open_each(&mut self, each: &mut dyn FnMut(StoredDocument)) -> Result<Contents, Error> {
        let mut contents = self.open()?;
        std::mem::take(&mut contents.documents).into_iter().for_each(each);
        Ok(contents)
    }

    /// Loads a document's changes: those of the layers that [`Compaction::base`] last named as
    /// needed, or of all layers if `all_layers` is set. Damaged rows are left out.
    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error>;

    /// Returns the bytes of the document's last [`Compaction::base`], unless they are damaged.
    ///
    /// Implement this and [`Store::has_changes_from`], so that an edit of a document that is not in
    /// memory need not load its changes.
    fn load_base(&mut self, _doc: DocId) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }

    /// Returns whether the document may have a stored change with this row number or a higher one.
    /// Damaged rows count, and rows that a chunk has replaced do not.
    fn has_changes_from(&mut self, _doc: DocId, _number: u32) -> Result<bool, Error> {
        Ok(true)
    }

    /// Returns whether the document's tombstone is durable.
    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error>;

    /// Makes a transaction durable: it survives a crash and a power failure once this returns.
    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error>;

    /// Returns the stored memos by their numbers, or `None` if this store keeps none. Called after
    /// [`Store::open`].
    fn memos(&mut self) -> Result<Option<Vec<MemoRow>>, Error> {
        Ok(None)
    }

    /// Makes new memos a part of the next [`Store::commit`], in place of those of an earlier call.
    /// From now on, the store may delete the memos whose numbers are below `keep_from`.
    fn stage_memos(&mut self, _new: Vec<MemoRow>, _keep_from: u64) {}

    /// Announces that the next [`Store::commit`] purges erased content. The store should soon remove every copy of
    /// its bytes, even if that is expensive.
    fn stage_erasure(&mut self) {}

    /// Does maintenance that is not urgent. Called when the replica is idle; may be killed at any
    /// moment.
    fn maintain(&mut self) -> Result<(), Error>;

    /// Checks that a commit would succeed. Called once a second, so it must be cheap as long as
    /// nothing has failed.
    fn check(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Returns whether calls wait for nothing but a local disk. An idle replica then commits an edit
    /// on the thread of its caller.
    fn is_local(&self) -> bool {
        false
    }
}

impl<S: Store + ?Sized> Store for Box<S> {
    fn migrate(&mut self, schema: &Schema) -> Result<(), Error> {
        (**self).migrate(schema)
    }

    fn successor(&mut self, change: ChangeHash) -> Option<ChangeHash> {
        (**self).successor(change)
    }

    fn open(&mut self) -> Result<Contents, Error> {
        (**self).open()
    }

    fn open_each(&mut self, each: &mut dyn FnMut(StoredDocument)) -> Result<Contents, Error> {
        (**self).open_each(each)
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        (**self).load(doc, all_layers)
    }

    fn load_base(&mut self, doc: DocId) -> Result<Option<Bytes>, Error> {
        (**self).load_base(doc)
    }

    fn has_changes_from(&mut self, doc: DocId, number: u32) -> Result<bool, Error> {
        (**self).has_changes_from(doc, number)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        (**self).has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        (**self).commit(transaction)
    }

    fn memos(&mut self) -> Result<Option<Vec<MemoRow>>, Error> {
        (**self).memos()
    }

    fn stage_memos(&mut self, new: Vec<MemoRow>, keep_from: u64) {
        (**self).stage_memos(new, keep_from);
    }

    fn stage_erasure(&mut self) {
        (**self).stage_erasure();
    }

    fn maintain(&mut self) -> Result<(), Error> {
        (**self).maintain()
    }

    fn check(&mut self) -> Result<(), Error> {
        (**self).check()
    }

    fn is_local(&self) -> bool {
        (**self).is_local()
    }
}

#[cfg(test)]
mod tests;
