//! The oracle: a simple model of the correct result, independent of automerge and of knot's
//! merging.
//!
//! It observes the disks. When a change first becomes durable, its edit has *seen* all changes of
//! the document on that disk. This determines which writes were knowingly overwritten, and so what
//! every replica must show in the end.

mod counters;
mod creations;
mod edit;
mod erasures;
mod items;
mod lists;
mod messages;
mod overwrites;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
pub(super) use edit::RequestedEdit;

use super::Failure;
use crate::{
    clock::Timestamp,
    doc::validate::{self, ValidChange},
    id::{ChangeHash, DocId, ServerId},
    record::{Record, Tombstone},
    replica::erasure::erased_by,
    schema::{Scalar, Schema, View, is_lasting},
    store::Transaction,
};

/// The number of a request to a server.
pub(super) type RequestNumber = usize;

/// A write of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Edit(RequestNumber),
    Delete(DocId),
    Erase(DocId),
}

/// The contents of one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Holdings {
    edits: BTreeMap<DocId, BTreeSet<RequestNumber>>,
    hashes: BTreeMap<DocId, BTreeSet<ChangeHash>>,
    /// The changes that were durable until a purge.
    purged: BTreeSet<ChangeHash>,
    /// The edits of these changes.
    purged_edits: BTreeSet<RequestNumber>,
    tombstones: BTreeSet<DocId>,
    erasures: BTreeSet<DocId>,
    records: BTreeMap<(DocId, ServerId), Option<Bytes>>,
}

#[derive(Debug)]
pub(super) struct Oracle {
    schema: Schema,
    requests: BTreeMap<RequestNumber, RequestedEdit>,
    by_time: BTreeMap<(DocId, i64), Vec<RequestNumber>>,
    /// The hash and the edit of each change that was ever durable.
    changes: BTreeMap<(DocId, Bytes), (ChangeHash, Option<RequestNumber>)>,
    /// The batches of which no edit is durable yet.
    batches: Vec<Vec<Part>>,
    holdings: Vec<Holdings>,
    deletes: BTreeSet<DocId>,
    /// The documents that any disk has ever had an erasure of.
    erased: BTreeSet<DocId>,
    /// Every record that was ever durable on any server.
    durable_records: BTreeMap<(DocId, ServerId, u64, u64), BTreeSet<Option<Bytes>>>,
    /// The values that each server's record about a subject may have in the end.
    published: BTreeMap<(DocId, ServerId), BTreeSet<Option<Bytes>>>,
    /// The servers whose disk has ever held a document's tombstone.
    deleted_on: BTreeMap<DocId, BTreeSet<usize>>,
    /// The edits of a document that a server has held at any of its deletions.
    seen_by_deleters: BTreeMap<DocId, BTreeSet<RequestNumber>>,
    /// The deletions that are part of `seen_by_deleters`, each with its server and its time.
    deleters: BTreeSet<(DocId, ServerId, Timestamp)>,
    /// Edits that clients wait for, with the number of servers that must hold each.
    durable_waits: BTreeMap<RequestNumber, (DocId, usize)>,
    /// Documents with changes that none of the simulated servers made.
    foreign: BTreeSet<DocId>,
}

/// The heads and views of all documents, as readers see them.
type Shown<'a> = &'a BTreeMap<DocId, (Vec<ChangeHash>, View)>;

impl Oracle {
    pub(super) fn new(schema: Schema, servers: usize) -> Self {
        Self {
            schema,
            requests: BTreeMap::new(),
            by_time: BTreeMap::new(),
            changes: BTreeMap::new(),
            batches: Vec::new(),
            holdings: vec![Holdings::default(); servers],
            deletes: BTreeSet::new(),
            erased: BTreeSet::new(),
            durable_records: BTreeMap::new(),
            published: BTreeMap::new(),
            deleted_on: BTreeMap::new(),
            seen_by_deleters: BTreeMap::new(),
            deleters: BTreeSet::new(),
            durable_waits: BTreeMap::new(),
            foreign: BTreeSet::new(),
        }
    }

    /// Returns a time for these edits that no other edit of their documents has. Each change contains
    /// this time, which identifies its edit.
    pub(super) fn requested(&mut self, edits: &[(RequestNumber, DocId)], mut time: i64) -> i64 {
        while edits.iter().any(|(_, doc)| self.by_time.contains_key(&(*doc, time))) {
            time += 1;
        }
        for (number, doc) in edits {
            self.by_time.entry((*doc, time)).or_default().push(*number);
        }
        time
    }

    /// Records what an edit writes, just before the server makes it.
    pub(super) fn edited(&mut self, number: RequestNumber, edit: RequestedEdit) {
        if edit.intents.is_seed {
            self.by_time.entry((edit.doc, 0)).or_default().push(number);
        }
        self.requests.insert(number, edit);
    }

    /// Records that these writes must become durable together.
    pub(super) fn batched(&mut self, parts: Vec<Part>) {
        self.batches.push(parts);
    }

    pub(super) fn acknowledged(&mut self, number: RequestNumber) -> Result<(), Failure> {
        let Some(edit) = self.requests.get_mut(&number) else { return Ok(()) };
        edit.acknowledged = true;
        if edit.seen.is_none() && !edit.idle {
            return Err(Failure::new(format!("edit {number} was acknowledged but is on no disk")));
        }
        Ok(())
    }

    /// Records that a client waits until `servers` servers hold an edit or the document's
    /// tombstone.
    pub(super) fn waits_until_durable(
        &mut self,
        number: RequestNumber,
        doc: DocId,
        servers: usize,
    ) {
        self.durable_waits.insert(number, (doc, servers));
    }

    /// Checks an edit that was reported to be on enough servers. It must have been on as many
    /// disks, so that losing all but one of them does not lose the edit.
    pub(super) fn reported_durable(&self, number: RequestNumber) -> Result<(), Failure> {
        let Some((doc, servers)) = self.durable_waits.get(&number) else { return Ok(()) };
        let edit = self.requests.get(&number);
        // An edit that changed nothing is held wherever the earlier values are. Equal seeds cannot be told apart.
        if edit.is_some_and(|edit| (edit.seen.is_none() && edit.idle) || edit.intents.is_seed) {
            return Ok(());
        }
        let mut disks = edit.map(|edit| edit.reached.clone()).unwrap_or_default();
        disks.extend(self.deleted_on.get(doc).into_iter().flatten());
        if disks.len() >= *servers {
            return Ok(());
        }
        let message =
            format!("edit {number} was reported on {servers} servers, but is on {disks:?}");
        Err(Failure::new(message))
    }

    pub(super) fn deleted(&mut self, doc: DocId) {
        self.deletes.insert(doc);
    }

    /// Records that a server acknowledged a published record.
    pub(super) fn record_published(&mut self, subject: DocId, by: ServerId, value: Option<Bytes>) {
        self.published.insert((subject, by), [value].into());
    }

    /// Records that a server may have published a record: the request failed or had no reply.
    pub(super) fn record_perhaps_published(
        &mut self,
        subject: DocId,
        by: ServerId,
        value: Option<Bytes>,
    ) {
        self.published.entry((subject, by)).or_insert_with(|| [None].into()).insert(value);
    }

    /// Records a transaction that has become durable on a server.
    pub(super) fn durable(&mut self, at: usize, transaction: &Transaction) -> Result<(), Failure> {
        for (doc, change) in &transaction.changes {
            self.change_durable(at, *doc, &change.bytes)?;
        }
        self.note_deleters(at, &transaction.records);
        let Some(holdings) = self.holdings.get_mut(at) else { return Ok(()) };
        for (Tombstone { doc, .. }, _) in &transaction.tombstones {
            holdings.tombstones.insert(*doc);
            self.deleted_on.entry(*doc).or_default().insert(at);
        }
        for doc in &transaction.purges {
            holdings.purged_edits.extend(holdings.edits.remove(doc).unwrap_or_default());
            holdings.purged.extend(holdings.hashes.remove(doc).unwrap_or_default());
        }
        for record in &transaction.records {
            let Record { subject, server, run, n, value } = record;
            holdings.records.insert((*subject, *server), value.clone());
            holdings.erasures.extend(erased_by(record));
            self.erased.extend(erased_by(record));
            let known = self.durable_records.entry((*subject, *server, *run, *n)).or_default();
            known.insert(value.clone());
        }
        self.check_batches(at)
    }

    /// Checks that each batch whose first edit has become durable is completely on that disk.
    fn check_batches(&mut self, at: usize) -> Result<(), Failure> {
        let Self { batches, requests, holdings, .. } = self;
        let is_deleted =
            |doc: &DocId| holdings.get(at).is_some_and(|disk| disk.tombstones.contains(doc));
        // The change of a seed may be that of an equal request.
        let is_stored = |edit: &RequestedEdit| edit.seen.is_some() && !edit.intents.is_seed;
        let has_begun = |part: &Part| match part {
            Part::Edit(number) => requests.get(number).is_some_and(is_stored),
            Part::Delete(_) | Part::Erase(_) => false,
        };
        let is_done = |part: &Part| match part {
            Part::Edit(number) => {
                requests.get(number).is_some_and(|edit| edit.seen.is_some() || edit.idle)
            }
            Part::Delete(doc) | Part::Erase(doc) => is_deleted(doc),
        };
        let mut begun = batches.extract_if(.., |parts| parts.iter().any(has_begun));
        match begun.find(|parts| !parts.iter().all(is_done)) {
            Some(parts) => {
                Err(Failure::new(format!("only a part of the batch {parts:?} was stored")))
            }
            None => Ok(()),
        }
    }

    fn change_durable(&mut self, at: usize, doc: DocId, bytes: &Bytes) -> Result<(), Failure> {
        let (hash, number) = match self.changes.get(&(doc, bytes.clone())) {
            Some(known) => *known,
            None => {
                let checked = validate::change(bytes).map_err(|error| {
                    Failure::new(format!("{doc}: an invalid change was stored: {error}"))
                })?;
                let number = match self.copied_edit(doc, bytes) {
                    Some(number) => Some(number),
                    None => self.first_durable(at, doc, &checked)?,
                };
                let known = (checked.hash, number);
                self.changes.insert((doc, bytes.clone()), known);
                known
            }
        };
        let Some(holdings) = self.holdings.get_mut(at) else { return Ok(()) };
        holdings.hashes.entry(doc).or_default().insert(hash);
        holdings.edits.entry(doc).or_default().extend(number);
        match number.and_then(|number| self.requests.get_mut(&number)) {
            Some(edit) => edit.reached.insert(at),
            None => self.foreign.insert(doc),
        };
        Ok(())
    }

    /// Finds the edit of a change that is on its first disk, and records what the edit has seen.
    fn first_durable(
        &mut self,
        at: usize,
        doc: DocId,
        change: &ValidChange,
    ) -> Result<Option<RequestNumber>, Failure> {
        let written = change.written();
        let candidates = self.by_time.get(&(doc, change.time().0)).into_iter().flatten();
        let open = candidates.filter_map(|number| Some((*number, self.requests.get(number)?)));
        // A batch can edit a document twice.
        let open = open.filter(|(_, edit)| edit.seen.is_none());
        let best = open.min_by_key(|(_, edit)| (!edit.explains(&written), edit.idle));
        let Some((number, mut edit)) =
            best.map(|(number, _)| number).and_then(|number| self.requests.remove_entry(&number))
        else {
            return Ok(None);
        };
        let held = self.holdings.get(at).and_then(|disk| disk.edits.get(&doc));
        let seen = held.cloned().unwrap_or_default();
        edit.learn(&written)
            .map_err(|why| Failure::new(format!("edit {number} of {doc}: {why}")))?;
        // The removal of an item may leave its lasting members.
        edit.puts.retain(|key, value| {
            *value != Scalar::Null
                || written.contains_key(key)
                || !is_lasting(key, self.schema.rule(doc.kind, key))
        });
        edit.puts.retain(|key, value| edit.forced.contains(key) || self.differs(&seen, key, value));
        edit.seen = Some(seen);
        self.requests.insert(number, edit);
        Ok(Some(number))
    }

    pub(super) fn holdings(&self, at: usize) -> Option<&Holdings> {
        self.holdings.get(at)
    }

    /// Replaces the contents of a server's disk. Edits that are on no disk any longer count as
    /// lost.
    ///
    /// The server's records may then have any value that the new disk contains or that the server
    /// ever published, since other servers can return those.
    pub(super) fn replaced(&mut self, at: usize, me: ServerId, with: Holdings) {
        for ((subject, server), values) in &mut self.published {
            if *server == me {
                values.insert(with.records.get(&(*subject, me)).cloned().flatten());
                // Other servers may hold any of the records that it published.
                let records = self
                    .durable_records
                    .range((*subject, me, 0, 0)..=(*subject, me, u64::MAX, u64::MAX));
                values.extend(records.flat_map(|(_, values)| values.iter().cloned()));
            }
        }
        if let Some(holdings) = self.holdings.get_mut(at) {
            *holdings = with;
        }
        let holdings = &self.holdings;
        for (number, edit) in &mut self.requests {
            let doc = edit.doc;
            let held =
                |disk: &Holdings| disk.edits.get(&doc).is_some_and(|held| held.contains(number));
            edit.is_lost |= edit.seen.is_some() && !holdings.iter().any(held);
        }
        self.deletes.retain(|doc| holdings.iter().any(|disk| disk.tombstones.contains(doc)));
    }

    /// Checks the state that all replicas have in the end.
    pub(super) fn check_final(
        &self,
        documents: Shown<'_>,
        tombstones: &BTreeSet<DocId>,
        records: &BTreeMap<(DocId, ServerId), Record>,
    ) -> Result<(), Failure> {
        if let Some(doc) = self.deletes.iter().find(|doc| !tombstones.contains(doc)) {
            return Err(Failure::new(format!("{doc} was deleted but has no tombstone")));
        }
        if let Some(doc) = documents.keys().find(|doc| tombstones.contains(doc)) {
            return Err(Failure::new(format!("{doc} has a tombstone but is still shown")));
        }
        self.check_erasures()?;
        self.check_creations(documents, records)?;
        self.check_edits(|doc| !tombstones.contains(doc))?;
        self.check_views(documents)?;
        for (key, allowed) in &self.published {
            let value = records.get(key).and_then(|record| record.value.clone());
            let is_withdrawn = value.is_none() && self.erased.contains(&key.0);
            if !allowed.contains(&value) && !is_withdrawn {
                let message =
                    format!("{key:?}: shows {value:?}, but the server published {allowed:?}");
                return Err(Failure::new(message));
            }
        }
        Ok(())
    }

    /// Checks the content of deleted documents by the same rules as that of live ones.
    pub(super) fn check_deleted(&self, deleted: Shown<'_>) -> Result<(), Failure> {
        self.check_edits(|doc| deleted.contains_key(doc))?;
        self.check_views(deleted)
    }

    fn check_views(&self, documents: Shown<'_>) -> Result<(), Failure> {
        for (doc, (_, view)) in documents.iter().filter(|(doc, _)| !self.foreign.contains(doc)) {
            self.check_view(*doc, view).map_err(|message| {
                Failure::new(format!("{doc}: {message}, but the view is {view:?}"))
            })?;
        }
        Ok(())
    }

    /// Checks that all disks hold the same edits of some documents, and that no acknowledged one is lost.
    fn check_edits(&self, is_checked: impl Fn(&DocId) -> bool) -> Result<(), Failure> {
        for (number, edit) in self.requests.iter().filter(|(_, one)| is_checked(&one.doc)) {
            let doc = edit.doc;
            let holds =
                |disk: &Holdings| disk.edits.get(&doc).is_some_and(|held| held.contains(number));
            let count = self.holdings.iter().filter(|disk| holds(disk)).count();
            let must = edit.acknowledged && edit.seen.is_some() && !edit.is_lost;
            if count != self.holdings.len() && (must || count > 0) {
                let message = format!(
                    "edit {number} of {doc} ({:?}) is on {count} disks of {}",
                    edit.puts,
                    self.holdings.len(),
                );
                return Err(Failure::new(message));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
