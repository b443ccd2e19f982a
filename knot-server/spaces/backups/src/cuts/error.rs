//! Errors of writing and reading cluster data.

use std::io;

use knot_core::{
    replica::{EditError, HistoryError},
    wire,
};

use crate::{bucket, settings};

/// Cluster data could not be backed up or read back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The object store has failed.
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    /// The cluster's settings cannot be read.
    #[error(transparent)]
    Settings(#[from] settings::Error),
    /// An object cannot be decrypted or decoded.
    #[error("{0} is damaged")]
    Damaged(String),
    /// An object has no valid signature for its name.
    #[error("{0} was not written by this cluster")]
    Forged(String),
    /// The key is not among the recipients of an object.
    #[error("{0} is encrypted for other keys")]
    OtherKey(String),
    /// An object has a format that this version does not know.
    #[error("cannot read the backup: knot {0} wrote it in a newer format; install that version")]
    TooNew(String),
    /// No base could be read.
    #[error(
        "the store has no backup that this key opens: see `knot-server backup list`; if an intruder \
         has overwritten or deleted the backups, restore with --until"
    )]
    Empty,
    /// A public key is invalid.
    #[error("invalid recipient `{0}`: expected a public age key, such as `age-keygen` prints")]
    Recipient(String),
    /// Nobody could read the backups.
    #[error("backups have no recipient: create a recovery kit with `knot-server backup setup`")]
    NoRecipient,
    /// The recovery kit cannot be parsed.
    #[error("invalid recovery kit: {0}")]
    Kit(String),
    /// Too much has changed for a log. The writer needs a base.
    #[error("too much has changed since the last backup: the next one stores everything")]
    LogTooLarge,
    /// A restore is reading the store.
    #[error("nothing more was pruned: a restore is reading the backups; try again later")]
    Pinned,
    /// The server's database cannot be read.
    #[error(transparent)]
    Export(#[from] HistoryError),
    /// The restored database cannot be written.
    #[error(transparent)]
    Merge(#[from] EditError),
    /// An object cannot be encoded.
    #[error(transparent)]
    Encode(#[from] wire::Error),
    /// An object cannot be compressed or encrypted.
    #[error("cannot pack a backup: {0}")]
    Pack(#[from] io::Error),
}

impl Error {
    /// Returns whether only one object is unusable, so that a reader can continue without it.
    pub(super) fn is_of_one_object(&self) -> bool {
        use bucket::Error::{Missing, TooLarge};
        matches!(
            self,
            Self::Damaged(_)
                | Self::Forged(_)
                | Self::OtherKey(_)
                | Self::Bucket(Missing(_) | TooLarge(_))
        )
    }
}
