//! Lets a document leave memory, and return without replaying its history.
//!
//! A *suspended* document is its base with one further field: the shortened layer above. So every store
//! keeps, checks and purges it with the base, and earlier releases skip it. Later changes leave it in
//! place, so it counts only while its head is the document's.
//!
//! The next edit or received change resumes from that row, if the heads are the same and the store
//! has no later row. The server replays the layer instead if:
//!
//! - the document had several heads, needed more than 32 of its changes, or exceeded 128 KiB;
//! - the document was still in memory when the server stopped;
//! - the change is concurrent, or opens a layer.
//!
//! Resuming reads no history, so it finds no damage there; the regular check does. Until then,
//! edits build on the damaged change, as they do in memory. Without a peer to repair that change,
//! they are lost with it.

use bytes::Bytes;

use super::{ColdLayers, Document, Layer, LayerPolicy};
use crate::{id::ChangeHash, wire};

impl Document {
    /// Returns a value for [`Compaction::base`](super::Compaction::base) from which the document can
    /// resume, if it can be shortened. The store must have all changes.
    pub(crate) fn suspend(mut self) -> Option<(u32, Bytes)> {
        self.forget_history();
        if !self.may_shorten() {
            return None;
        }
        let (_, mut layer) = self.layers.pop_first()?;
        layer.shorten(1);
        self.base.suspended = Some(layer.suspend(self.next)?);
        Some((self.base.first, wire::encode(&self.base).ok()?.into()))
    }

    /// Returns the shortened document in a base, if it was suspended with these heads.
    pub(crate) fn resume(base: &[u8], heads: &[ChangeHash], layering: LayerPolicy) -> Option<Self> {
        let mut base: ColdLayers = wire::decode(base).ok()?;
        let suspended = base.suspended.take()?;
        let (number, layer) = Layer::resume(&suspended)?;
        let document = Self {
            layering,
            stored_first: base.first,
            base,
            heads: layer.heads().clone(),
            layers: [(number, layer)].into(),
            next: suspended.next_row,
            ..Self::default()
        };
        document.heads.iter().eq(heads).then_some(document)
    }

    /// Returns the number of the row that will store the next change.
    pub(crate) fn next_row(&self) -> u32 {
        self.next
    }
}
