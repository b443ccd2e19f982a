//! The keys in which a document differs from an earlier state. A text follows from its earlier value by these.

use std::{collections::BTreeSet, sync::Arc};

use super::Fields;

/// The keys in which two states of a document may differ.
pub type ChangedKeys = BTreeSet<Arc<str>>;

/// The changes of a document, as its members or those of one item see them.
pub struct Changes<'a> {
    /// The present values of the whole document.
    pub(super) document: &'a Fields,
    pub(super) keys: &'a ChangedKeys,
    /// The ids of the items around the members, each after a `/`.
    ids: String,
}

impl<'a> Changes<'a> {
    /// Describes the changes for the members of the document itself.
    pub fn new(document: &'a Fields, keys: &'a ChangedKeys) -> Self {
        Self { document, keys, ids: String::new() }
    }

    /// Describes them for the members of an item.
    pub(super) fn inside(&self, id: &str) -> Self {
        Self { ids: format!("{}/{id}", self.ids), ..*self }
    }

    /// Returns how the keys `head/…` of a member begin in the document, without the last `/`.
    pub(super) fn head(&self, head: &str) -> String {
        format!("{head}{}", self.ids)
    }
}
