//! Purges the content of [erased](crate::replica::erasure) documents in the commit that learns of them.

use std::{collections::BTreeSet, mem};

use super::{Batch, Core};
use crate::{id::DocId, replica::erasure, wire};

impl Core {
    /// Adds a record for each erasure of this server, and a purge for each erasure that the batch completes.
    /// Withdraws this server's records about these documents.
    pub(super) fn purge_erased(&mut self, batch: &mut Batch) {
        let mut requested = mem::take(&mut self.erasing);
        let own = mem::take(&mut batch.erasures);
        requested.extend(&own);
        requested.retain(|doc| self.is_deleted(batch, *doc));
        for doc in &requested {
            if !self.read(|index| index.has_erasure(*doc))
                && let Ok(value) = wire::encode(doc)
            {
                batch.record(self.own_record(erasure::subject(*doc), Some(value.into())), None);
            }
        }
        let records = batch.records.values().filter_map(|(record, _)| erasure::erased_by(record));
        let mut erased: BTreeSet<DocId> = records.chain(requested).collect();
        erased.extend(
            batch.tombstones.keys().filter(|doc| self.read(|index| index.has_erasure(**doc))),
        );
        erased.retain(|doc| self.is_deleted(batch, *doc));
        batch.erasures = Vec::from_iter(erased.iter().copied());
        for doc in &erased {
            let key = (*doc, self.me);
            let stored =
                self.read(|index| index.records.get(&key).is_some_and(|own| own.value.is_some()));
            if stored || batch.records.contains_key(&key) {
                batch.record(self.own_record(*doc, None), None);
            }
        }
        let is_due = |doc: &DocId| {
            self.read(|index| index.retention(doc.kind).is_zero())
                && self.entry(batch, *doc).is_some()
        };
        erased.extend(batch.tombstones.keys().copied().filter(is_due));
        if !erased.is_empty() {
            self.store.stage_erasure();
        }
        // A document that cannot be read now may have an unseen creation. Only a caller's erasure cannot wait.
        let must_wait =
            |doc: &DocId| !self.keep_unseen_creations(batch, *doc) && !own.contains(doc);
        let waiting = Vec::from_iter(erased.extract_if(.., must_wait));
        self.erasing.extend(waiting);
        batch.purges.extend(erased);
    }

    /// After a failed commit, finds out which of its purges were written. The next commit repeats the erasures.
    pub(super) fn recover_purges(&mut self, failed: &Batch, found: &mut Batch) {
        self.erasing.extend(&failed.erasures);
        for doc in &failed.purges {
            if self.is_deleted(found, *doc)
                && self.reread(*doc).is_ok_and(|left| left.heads.is_empty())
            {
                found.purges.push(*doc);
            }
        }
    }
}
