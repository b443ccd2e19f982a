//! The oracle: a simple model of the correct result, independent of automerge and of knot's
//! merging.
//!
//! It observes the disks. When a change first becomes durable, its edit has *seen* all changes of
//! the document on that disk. This determines which writes were knowingly overwritten, and so what
//! every replica must show in the end.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::Failure;
use crate::{
    doc::validate,
    id::{ChangeHash, DocId, ServerId},
    record::{Record, Tombstone},
    schema::{MergeRule, Scalar, Schema, View},
    store::Transaction,
    sync::{DocHeads, Message},
};

/// The number of a request to a server.
pub(super) type RequestNumber = usize;

/// An edit that a client has requested.
#[derive(Debug, Default)]
struct RequestedEdit {
    doc: Option<DocId>,
    /// The fields that the edit writes. Once it is durable, only those whose value it changed.
    puts: BTreeMap<String, Scalar>,
    /// Whether the document already had all these values, as far as the server showed.
    idle: bool,
    /// The edits of the document that the server held when it made this one. Set once it is
    /// durable.
    seen: Option<BTreeSet<RequestNumber>>,
    acknowledged: bool,
    /// Whether all disks that held the edit are gone. No replica then has to contain it.
    is_lost: bool,
    /// The servers whose disk has ever held the edit.
    reached: BTreeSet<usize>,
}

/// The contents of one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Holdings {
    edits: BTreeMap<DocId, BTreeSet<RequestNumber>>,
    hashes: BTreeMap<DocId, BTreeSet<ChangeHash>>,
    tombstones: BTreeSet<DocId>,
    records: BTreeMap<(DocId, ServerId), Option<Bytes>>,
}

#[derive(Debug)]
pub(super) struct Oracle {
    schema: Schema,
    requests: BTreeMap<RequestNumber, RequestedEdit>,
    by_time: BTreeMap<(DocId, i64), RequestNumber>,
    holdings: Vec<Holdings>,
    deletes: BTreeSet<DocId>,
    /// Every record that was ever durable on any server.
    durable_records: BTreeMap<(DocId, ServerId, u64, u64), BTreeSet<Option<Bytes>>>,
    /// The values that each server's record about a subject may have in the end.
    published: BTreeMap<(DocId, ServerId), BTreeSet<Option<Bytes>>>,
    /// The servers whose disk has ever held a document's tombstone.
    deleted_on: BTreeMap<DocId, BTreeSet<usize>>,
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
            holdings: vec![Holdings::default(); servers],
            deletes: BTreeSet::new(),
            durable_records: BTreeMap::new(),
            published: BTreeMap::new(),
            deleted_on: BTreeMap::new(),
            durable_waits: BTreeMap::new(),
            foreign: BTreeSet::new(),
        }
    }

    /// Returns a time that no other edit of the document has. The change contains this time, which
    /// identifies the edit.
    pub(super) fn requested(&mut self, number: RequestNumber, doc: DocId, mut time: i64) -> i64 {
        while self.by_time.contains_key(&(doc, time)) {
            time += 1;
        }
        self.by_time.insert((doc, time), number);
        time
    }

    /// Records what an edit writes, just before the server makes it.
    pub(super) fn edited(
        &mut self,
        number: RequestNumber,
        doc: DocId,
        puts: BTreeMap<String, Scalar>,
        idle: bool,
    ) {
        self.requests.insert(
            number,
            RequestedEdit { doc: Some(doc), puts, idle, ..RequestedEdit::default() },
        );
    }

    pub(super) fn acknowledged(&mut self, number: RequestNumber) -> Result<(), Failure> {
        let Some(edit) = self.requests.get_mut(&number) else { return Ok(()) };
        edit.acknowledged = true;
        let is_deleted = |doc| self.holdings.iter().any(|disk| disk.tombstones.contains(&doc));
        if edit.seen.is_none() && !edit.idle && !edit.doc.is_some_and(is_deleted) {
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
        // An edit that changed nothing is held wherever the earlier values are.
        if edit.is_some_and(|edit| edit.seen.is_none() && edit.idle) {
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
        let Some(holdings) = self.holdings.get_mut(at) else { return Ok(()) };
        for (Tombstone { doc, .. }, _) in &transaction.tombstones {
            holdings.tombstones.insert(*doc);
            self.deleted_on.entry(*doc).or_default().insert(at);
            holdings.edits.remove(doc);
            holdings.hashes.remove(doc);
        }
        for record in &transaction.records {
            let Record { subject, server, run, n, value } = record;
            holdings.records.insert((*subject, *server), value.clone());
            let known = self.durable_records.entry((*subject, *server, *run, *n)).or_default();
            known.insert(value.clone());
        }
        Ok(())
    }

    fn change_durable(&mut self, at: usize, doc: DocId, bytes: &Bytes) -> Result<(), Failure> {
        let checked = validate::change(bytes).map_err(|error| {
            Failure::new(format!("{doc}: an invalid change was stored: {error}"))
        })?;
        let Some(holdings) = self.holdings.get_mut(at) else { return Ok(()) };
        holdings.hashes.entry(doc).or_default().insert(checked.hash);
        let held = holdings.edits.entry(doc).or_default();
        let number = self.by_time.get(&(doc, checked.time().0)).copied();
        let requested = number
            .filter(|number| self.requests.get(number).is_some_and(|edit| edit.doc == Some(doc)));
        let Some(number) = requested else {
            self.foreign.insert(doc);
            return Ok(());
        };
        let first = self.requests.get(&number).is_some_and(|edit| edit.seen.is_none());
        if first {
            let seen = held.clone();
            let puts = self.requests.get(&number).map(|edit| edit.puts.clone()).unwrap_or_default();
            let puts = puts
                .into_iter()
                .filter(|(key, value)| match self.maximal(&seen, key).as_slice() {
                    [] => *value != Scalar::Null,
                    [(_, only)] => only != value,
                    _ => true,
                })
                .collect();
            if let Some(edit) = self.requests.get_mut(&number) {
                edit.puts = puts;
                edit.seen = Some(seen);
            }
        }
        if let Some(edit) = self.requests.get_mut(&number) {
            edit.reached.insert(at);
        }
        let holdings = self.holdings.get_mut(at);
        if let Some(held) = holdings.and_then(|holdings| holdings.edits.get_mut(&doc)) {
            held.insert(number);
        }
        Ok(())
    }

    /// Returns the writes of a key that no other held write has seen.
    fn maximal(&self, held: &BTreeSet<RequestNumber>, key: &str) -> Vec<(RequestNumber, Scalar)> {
        let writes: Vec<_> = held
            .iter()
            .filter_map(|number| Some((*number, self.requests.get(number)?)))
            .filter(|(_, edit)| edit.puts.contains_key(key))
            .collect();
        let seen_by = |number: &RequestNumber, other: &RequestedEdit| {
            other.seen.as_ref().is_some_and(|seen| seen.contains(number))
        };
        writes
            .iter()
            .filter(|(number, _)| !writes.iter().any(|(_, other)| seen_by(number, other)))
            .filter_map(|(number, edit)| Some((*number, edit.puts.get(key)?.clone())))
            .collect()
    }

    /// Checks that everything in a message is durable on the server that sends it.
    pub(super) fn sent(&self, at: usize, message: &Message) -> Result<(), Failure> {
        let Some(holdings) = self.holdings.get(at) else { return Ok(()) };
        let early =
            |message: String| Err(Failure::new(format!("sent before it was durable: {message}")));
        match message {
            Message::Updates(updates) => {
                for document in &updates.changes {
                    let held = holdings.hashes.get(&document.doc);
                    for bytes in &document.changes {
                        let content = bytes.get(8..).unwrap_or_default();
                        let hash = ChangeHash(Sha256::digest(content).into());
                        if !held.is_some_and(|held| held.contains(&hash)) {
                            return early(format!("change {hash:?} of {}", document.doc));
                        }
                    }
                }
                for tombstone in &updates.tombstones {
                    if !holdings.tombstones.contains(&tombstone.doc) {
                        return early(format!("the tombstone of {}", tombstone.doc));
                    }
                }
                for record in &updates.records {
                    let number = (record.subject, record.server, record.run, record.n);
                    let known = self.durable_records.get(&number);
                    if !known.is_some_and(|known| known.contains(&record.value)) {
                        return early(format!("{record:?}"));
                    }
                }
                Ok(())
            }
            Message::Pull { wants, .. } | Message::Graft(wants) => {
                let held = |hash| holdings.hashes.values().any(|hashes| hashes.contains(hash));
                match wants.iter().flat_map(|want| &want.have).find(|hash| !held(hash)) {
                    Some(hash) => early(format!("change hash {hash:?}")),
                    None => Ok(()),
                }
            }
            Message::Ack(edits) => {
                let held = |edit: &&DocHeads| {
                    let hashes = holdings.hashes.get(&edit.doc);
                    let holds = |hash| hashes.is_some_and(|hashes| hashes.contains(hash));
                    holdings.tombstones.contains(&edit.doc) || edit.heads.iter().all(holds)
                };
                match edits.iter().find(|edit| !held(edit)) {
                    Some(edit) => early(format!("ack of {edit:?}")),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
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
            let Some(doc) = edit.doc else { continue };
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
        self.check_edits(tombstones)?;
        for (doc, (_, view)) in documents.iter().filter(|(doc, _)| !self.foreign.contains(doc)) {
            self.check_view(*doc, view).map_err(|message| {
                Failure::new(format!("{doc}: {message}, but the view is {view:?}"))
            })?;
        }
        for (key, allowed) in &self.published {
            let value = records.get(key).and_then(|record| record.value.clone());
            if !allowed.contains(&value) {
                let message =
                    format!("{key:?}: shows {value:?}, but the server published {allowed:?}");
                return Err(Failure::new(message));
            }
        }
        Ok(())
    }

    /// Checks that all disks hold the same edits, and that no acknowledged edit of a live document
    /// is lost.
    fn check_edits(&self, tombstones: &BTreeSet<DocId>) -> Result<(), Failure> {
        for (number, edit) in &self.requests {
            let Some(doc) = edit.doc.filter(|doc| !tombstones.contains(doc)) else { continue };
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

    fn check_view(&self, doc: DocId, view: &View) -> Result<(), String> {
        let empty = BTreeSet::new();
        let held = self.holdings.first().and_then(|disk| disk.edits.get(&doc)).unwrap_or(&empty);
        let keys: BTreeSet<&String> = held
            .iter()
            .filter_map(|number| self.requests.get(number))
            .flat_map(|edit| edit.puts.keys())
            .collect();
        if let Some(key) = view.fields.keys().find(|key| !keys.contains(key)) {
            return Err(format!("no edit wrote {key}"));
        }
        for key in keys {
            let values: BTreeSet<Scalar> =
                self.maximal(held, key).into_iter().map(|(_, value)| value).collect();
            let shown = view.fields.get(key).unwrap_or(&Scalar::Null);
            let conflict: Option<BTreeSet<Scalar>> = view.conflicts.get(key).map(|conflict| {
                conflict.iter().map(|conflicting| conflicting.value.clone()).collect()
            });
            let correct = match self.schema.rule(doc.kind, key) {
                MergeRule::RemovalWins if values.contains(&Scalar::Null) => {
                    conflict.is_none() && *shown == Scalar::Null
                }
                MergeRule::Register | MergeRule::RemovalWins => {
                    values.contains(shown) && conflict == (values.len() > 1).then(|| values.clone())
                }
                MergeRule::LargestWins => conflict.is_none() && values.last() == Some(shown),
            };
            if !correct {
                return Err(format!("{key} was last written as {values:?}"));
            }
        }
        Ok(())
    }
}
