//! The errors of writes.

use std::sync::Arc;

use super::MAX_DOCUMENTS;
use crate::{
    doc,
    id::{DocId, Kind},
    schema::{UnknownRule, Unstorable},
    store::Error as StoreError,
};

/// An error that prevented a commit. Nothing in it is acknowledged, shown to readers or sent.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The store failed.
    #[error("commit failed")]
    Store(#[source] Arc<StoreError>),
    /// The replica has been stopped.
    #[error("commit failed: this server is stopping")]
    Stopped,
    /// The replica is a [mirror](super::Replica::make_mirror).
    #[error("commit failed: the database is unavailable")]
    Mirror,
}

impl From<StoreError> for CommitError {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

/// An error that prevented an edit. The document is unchanged, unless a commit failed: the store
/// may still have written it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EditError {
    /// The document does not exist on this server.
    #[error("document `{0}` does not exist on this server")]
    Unknown(DocId),
    /// The document was deleted. Deletion is permanent.
    #[error("document `{0}` was deleted")]
    Deleted(DocId),
    /// The edit closure returned this error message.
    #[error("{0}")]
    Refused(String),
    /// The edit closure panicked, with this message.
    #[error("the edit panicked, and wrote nothing: {0}")]
    Panicked(String),
    /// The schema does not declare the type, so it could not be read again.
    #[error("no type of kind `{0}` is declared: add `.with::<T>()` where you open the database")]
    Undeclared(Kind),
    /// A value cannot be stored.
    #[error(transparent)]
    Unstorable(#[from] Unstorable),
    /// The edit would write a key whose merge rule this version does not know.
    #[error(transparent)]
    UnknownRule(#[from] UnknownRule),
    /// [`Replica::merge`](super::Replica::merge) has left out an invalid change, for this reason. It has
    /// committed the rest.
    #[error("invalid change of {0}")]
    Invalid(String),
    /// The node was removed from its cluster, so no edit would reach the members.
    #[error("this node was removed from its cluster: join again, with an empty directory")]
    Removed,
    /// The edit exceeds a limit, or automerge failed to apply it.
    #[error(transparent)]
    Edit(#[from] doc::EditError),
    /// A [`Batch`](super::Batch) has this many documents, which are too many.
    #[error("batch too large: it has {0} documents, and the limit is {MAX_DOCUMENTS}; split it")]
    TooManyDocuments(usize),
    /// A record, presence or a live entry is too large to be sent.
    #[error("value too large: it has {size} bytes, and the limit is {limit}; split it")]
    ValueTooLarge {
        /// The encoded size, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A [`Precondition`](super::Precondition) on this document does not hold.
    #[error("document `{0}` is not the one to change, or has changed since: read it again")]
    Outdated(DocId),
    /// The edit could not be committed.
    #[error(transparent)]
    Commit(#[from] CommitError),
}
