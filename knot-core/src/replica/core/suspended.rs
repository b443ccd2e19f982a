//! The documents that have left the cache in their shortened form, and wait for a commit to store it.
//!
//! They follow from stored changes, so losing one only costs a replay.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{doc::Document, id::DocId};

/// The number of documents that a busy replica stores at once. SQLite then merges its tail, which is
/// nearly due after edits of this many documents.
const DUE_DOCUMENTS: usize = 1_000;
/// The same as a size, in bytes.
const DUE_BYTES: usize = 2 << 20;
/// Maximum size of one document, and of all, in bytes.
const MAX_DOCUMENT_BYTES: usize = 128 << 10;
const MAX_BYTES: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Suspended {
    /// The results of [`Document::suspend`].
    bases: BTreeMap<DocId, (u32, Bytes)>,
    bytes: usize,
}

impl Suspended {
    /// Adds a document, if it can be suspended and fits.
    pub(super) fn insert(&mut self, doc: DocId, document: Document) {
        self.remove(doc);
        if let Some((first, base)) = document.suspend()
            && base.len() <= MAX_DOCUMENT_BYTES.min(MAX_BYTES - self.bytes)
        {
            self.bytes += base.len();
            self.bases.insert(doc, (first, base));
        }
    }

    pub(super) fn get(&self, doc: DocId) -> Option<Bytes> {
        self.bases.get(&doc).map(|(_, base)| base.clone())
    }

    /// Removes a document. Each commit of it must do so, because that may store a newer base.
    pub(super) fn remove(&mut self, doc: DocId) {
        self.bytes -= self.bases.remove(&doc).map_or(0, |(_, base)| base.len());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bases.is_empty()
    }

    /// Returns whether even a busy replica should store the documents.
    pub(super) fn is_due(&self) -> bool {
        self.bases.len() >= DUE_DOCUMENTS || self.bytes >= DUE_BYTES
    }

    pub(super) fn take(&mut self) -> BTreeMap<DocId, (u32, Bytes)> {
        std::mem::take(self).bases
    }
}
