//! Holds changes of this server that build on an earlier state, as if a peer had sent them.

use bytes::Bytes;

use super::{Batch, Core};
use crate::{
    doc::{
        self, Document,
        validate::{self, ValidChange},
    },
    id::{ChangeHash, DocId},
    replica::EditError,
    store,
};

impl Core {
    /// Returns the heads of the document. This server must have committed the dependencies of the changes.
    pub(super) fn hold_forked(
        &mut self,
        batch: &mut Batch,
        doc: DocId,
        changes: &[Bytes],
    ) -> Result<Vec<ChangeHash>, EditError> {
        let changes: Result<Vec<_>, _> = changes.iter().map(validate::change).collect();
        let changes = changes.map_err(|_| doc::EditError::Failed)?;
        self.entry(batch, doc).ok_or(EditError::Unknown(doc))?;
        let last = changes.last().map(|change| change.hash);
        self.hold_own(batch, doc, changes).map_err(|error| EditError::Commit(error.into()))?;
        let heads = self.entry(batch, doc).map(|entry| entry.heads.to_vec()).unwrap_or_default();
        match last.is_some_and(|last| heads.contains(&last)) {
            true => Ok(heads),
            false => Err(EditError::Refused(format!(
                "the stored history of `{doc}` is damaged: read the document again, and repeat the edit"
            ))),
        }
    }

    /// Adds changes to a document within this batch, even if they need its cold layers, and sends them to peers.
    pub(in crate::replica::core) fn hold_own(
        &mut self,
        batch: &mut Batch,
        doc: DocId,
        changes: Vec<ValidChange>,
    ) -> Result<(), store::Error> {
        let shown = self.entry(batch, doc).map(|entry| entry.heads);
        let Self { cache, store, .. } = self;
        let is_short =
            |one: &Document| one.needs_history_for(&changes) || !one.can_receive(&changes);
        if cache.peek(doc).is_some_and(is_short) {
            cache.restore_all(&mut **store, doc, &batch.changes)?;
            // Its base would hide the layer that gets the changes.
            batch.compactions.remove(&doc);
        }
        cache.get_for(&mut **store, doc, shown.as_deref(), &changes)?;
        let first = batch.changes.len();
        self.receive_changes(batch, self.me, doc, changes);
        let held = batch.changes.iter().skip(first).map(|(doc, held)| (*doc, held.bytes.clone()));
        batch.own_changes.extend(held);
        Ok(())
    }
}
