//! Requests that need only a server's database, and the replies to them.

use std::path::PathBuf;

use knot_core::{clock::Timestamp, id::ServerId};
use knot_server_rules::undo::Rewound;
use serde::{Deserialize, Serialize};

use super::{BackupReply, BackupRequest};

/// A request that needs only a server's database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataRequest {
    /// Show or change the cluster's backups.
    Backups(BackupRequest),
    /// Import another data directory of the cluster.
    Import {
        /// Absolute path of the directory, as the server sees it.
        folder: PathBuf,
    },
    /// List what a server changed on its own behalf.
    Changes {
        /// Name or id of the server, which may have been removed.
        server: String,
    },
    /// Return a document to its state before a change.
    Revert {
        /// The document: `kind/id`.
        doc: String,
        /// The first hex digits of the change's hash, at least 8.
        before: String,
    },
    /// Return the cluster's documents to their state at a time.
    Rewind {
        /// The time.
        time: Timestamp,
        /// Absolute path of a file with heads at that time, as the CBOR of a list of `DocHeads`.
        heads: Option<PathBuf>,
        /// Whether to only report the result.
        dry_run: bool,
        /// Whether to delete the documents that were created later.
        delete_newer: bool,
    },
}

/// A reply to a [`DataRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataReply {
    /// Replies to [`DataRequest::Backups`].
    Backups(Box<BackupReply>),
    /// Replies to [`DataRequest::Import`].
    Imported(Import),
    /// Replies to [`DataRequest::Changes`].
    Changes(Changes),
    /// Replies to [`DataRequest::Revert`].
    Reverted(Reverted),
    /// Replies to [`DataRequest::Rewind`].
    Rewound(Rewound),
}

/// Result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Number of documents in the other directory.
    pub documents: usize,
    /// Number of documents that gained changes.
    pub changed: usize,
    /// Number of deletions that this server did not know.
    pub deleted: usize,
    /// Number of documents that are partly damaged in the other directory.
    pub damaged: usize,
    /// Names of the servers that these deletions removed from the cluster.
    pub removed: Vec<String>,
}

/// Changes that a server made on its own behalf, not for a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// Id of the server.
    pub server: ServerId,
    /// The newest changes, newest first.
    pub newest: Vec<Change>,
    /// Number of older changes that are not listed.
    pub more: usize,
    /// Documents whose history could not be read, as `kind/id`.
    pub unread: Vec<String>,
}

/// A change to a document, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Time of the change by the server's clock, in RFC 3339 format.
    pub time: String,
    /// The document: `kind/id`.
    pub doc: String,
    /// The document's name, if it has one.
    pub name: Option<String>,
    /// The change's hash; `None` if the document was deleted.
    pub hash: Option<String>,
    /// The first of the fields that the change wrote.
    pub fields: Vec<String>,
    /// Number of further fields that it wrote.
    pub more_fields: usize,
}

/// Result of reverting a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reverted {
    /// The complete hash of the change.
    pub change: String,
    /// The fields that were restored; empty if the document was in this state already.
    pub fields: Vec<String>,
    /// Number of later and concurrent changes that were undone too.
    pub others: usize,
}
