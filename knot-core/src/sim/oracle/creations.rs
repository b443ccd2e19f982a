//! The oracle's rule for natural keys: a document stays until somebody deletes it who has seen it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Failure, Oracle, RequestNumber, Shown};
use crate::{
    id::{DocId, ServerId},
    record::Record,
    replica::{keys, witness::deletion_in},
};

impl Oracle {
    /// Returns the edit of a change that a server has copied from an earlier document of the same key.
    pub(super) fn copied_edit(&self, doc: DocId, bytes: &Bytes) -> Option<RequestNumber> {
        let first = DocId { uuid: *keys::family(doc.uuid).start(), ..doc };
        let mut earlier = self.deleted_on.range(first..doc);
        let number = earlier.find_map(|(doc, _)| self.changes.get(&(*doc, bytes.clone()))?.1)?;
        self.requests.get(&number).is_some_and(|edit| !edit.intents.is_seed).then_some(number)
    }

    /// Records what a server has seen of the documents that it deletes with these records.
    pub(super) fn note_deleters(&mut self, at: usize, records: &[Record]) {
        for record in records {
            if let Some(deletion) = deletion_in(record)
                && self.deleters.insert((deletion.doc, record.server, deletion.deleted_at))
            {
                let held = self.holdings.get(at).and_then(|disk| disk.edits.get(&deletion.doc));
                self.seen_by_deleters
                    .entry(deletion.doc)
                    .or_default()
                    .extend(held.into_iter().flatten());
            }
        }
    }

    /// Checks that each acknowledged creation of a deleted document is part of a live one, unless a deleter has seen it.
    pub(super) fn check_creations(
        &self,
        documents: Shown<'_>,
        records: &BTreeMap<(DocId, ServerId), Record>,
    ) -> Result<(), Failure> {
        let Some(disk) = self.holdings.first() else { return Ok(()) };
        let holds =
            |doc: &DocId, number| disk.edits.get(doc).is_some_and(|held| held.contains(number));
        let has_witness =
            |doc: &DocId| records.values().filter_map(deletion_in).any(|one| one.doc == *doc);
        for (number, edit) in &self.requests {
            let is_creation =
                edit.seen.as_ref().is_some_and(|seen| seen.is_empty()) && !edit.intents.is_seed;
            if !is_creation
                || !edit.acknowledged
                || !edit.puts.contains_key(keys::KEY)
                || !(holds(&edit.doc, number) || disk.purged_edits.contains(number))
            {
                continue;
            }
            let later = edit.doc..=DocId { uuid: *keys::family(edit.doc.uuid).end(), ..edit.doc };
            let is_shown = documents.range(later.clone()).any(|(doc, _)| holds(doc, number));
            let is_seen =
                self.seen_by_deleters.range(later.clone()).any(|(_, seen)| seen.contains(number));
            // The witness of a deletion can be lost with its disk.
            let is_beaten = disk.tombstones.range(later).any(|doc| !has_witness(doc));
            if !is_shown && !is_seen && !is_beaten && keys::next(edit.doc.uuid) != edit.doc.uuid {
                return Err(Failure::new(format!(
                    "edit {number} has created {}, and a deletion has dropped it unseen",
                    edit.doc
                )));
            }
        }
        Ok(())
    }
}
