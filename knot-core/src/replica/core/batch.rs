//! A batch: the data to write in one transaction, and the callers that wait for it.

mod all_or_nothing;
mod forked;

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::Ordering::Relaxed,
};

pub(crate) use all_or_nothing::{Write, WritesReply};
use bytes::Bytes;
use foldhash::HashMap;
use uuid::Uuid;

use super::{CommitError, Core, Effects, into_messages, wire_size};
use crate::{
    clock::Timestamp,
    doc::{Compaction, Document, Held, Size, Touched, split_any, validate},
    id::{Author, ChangeHash, DocId, ServerId},
    record::{Record, Tombstone},
    replica::{
        CausalityToken, EditError, Memo,
        index::{Entry, Index},
        keys,
        watch::PlainEdits,
        witness::Witness,
    },
    schema::{Fields, Puts, SEED_AUTHOR, SEED_TIME, Schema, Writer, spare_lasting, unseen},
    store::Transaction,
    sync::{DocChanges, ItemKey, Message, Updates, Want, plumtree::UpdateId},
};

/// Returns the fields to write, given the current document, or an error to reject the edit.
pub(crate) type EditFn = Box<dyn FnOnce(Option<&Entry>) -> Result<Puts, EditError> + Send>;

/// Receives the heads of the document once they are durable.
pub(crate) type Reply = Box<dyn FnOnce(Result<Vec<ChangeHash>, EditError>) + Send>;

/// The data that a batch will write. Later inputs of the same batch see it; readers see it only
/// after the commit.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) changes: Vec<(DocId, Held)>,
    /// The new states of documents, live or deleted.
    pub(super) entries: BTreeMap<DocId, Entry>,
    pub(super) plain_edits: PlainEdits,
    pub(super) tombstones: BTreeMap<DocId, Tombstone>,
    pub(super) compactions: BTreeMap<DocId, Compaction>,
    pub(super) purges: Vec<DocId>,
    /// The documents to erase.
    pub(super) erasures: Vec<DocId>,
    /// Records, each with the peer that sent it, or `None` if this server published it.
    pub(super) records: BTreeMap<(DocId, ServerId), (Record, Option<ServerId>)>,
    /// Changes and tombstones that originated on this server.
    pub(super) own_changes: Vec<(DocId, Bytes)>,
    pub(super) own_tombstones: Vec<Tombstone>,
    /// Peers that sent changes with missing dependencies, each with the document.
    pub(super) missing: BTreeSet<(ServerId, DocId)>,
    /// For each pushed update, the peer that sent it first, and its number of hops.
    pub(super) received_from: HashMap<UpdateId, (ServerId, u8)>,
    /// Memos, each with the writes that it is about.
    pub(super) memos: Vec<(Memo, CausalityToken)>,
    replies: Vec<(Reply, Result<Vec<ChangeHash>, EditError>)>,
}

impl Batch {
    pub(super) fn reply(&mut self, reply: Reply, outcome: Result<Vec<ChangeHash>, EditError>) {
        self.replies.push((reply, outcome));
    }

    /// Returns the numbers of changes and of tombstones that originated on this server.
    pub(super) fn own_counts(&self) -> (usize, usize) {
        (self.own_changes.len(), self.own_tombstones.len())
    }

    /// Adds a memo about the writes since [`Batch::own_counts`] returned `before`, if there are any.
    pub(super) fn add_memo(&mut self, memo: Memo, before: (usize, usize)) {
        let mut writes = CausalityToken::new();
        let edited = self.own_changes.iter().skip(before.0).map(|(doc, _)| doc);
        for doc in edited.filter(|doc| !self.tombstones.contains_key(doc)) {
            self.entries.get(doc).iter().for_each(|entry| writes.add(*doc, &entry.heads));
        }
        for tombstone in self.own_tombstones.iter().skip(before.1) {
            writes.add(tombstone.doc, &[ChangeHash::TOMBSTONE]);
        }
        if !writes.is_empty() {
            self.memos.push((memo, writes));
        }
    }

    /// Removes a document's entry before it gets the next one. `plain` has the keys of the change, if
    /// that is a single one which follows all earlier changes of an existing document.
    pub(super) fn outdate(&mut self, doc: DocId, plain: Option<&Touched>) {
        let is_first = self.entries.remove(&doc).is_none();
        match plain {
            Some(Touched::Keys(keys)) if is_first => self.plain_edits.insert(doc, keys.clone()),
            _ => self.plain_edits.remove(&doc),
        };
    }

    /// Adds a tombstone of another batch, with the witnesses that it has there.
    pub(super) fn take_deletion(&mut self, from: &Self, tombstone: Tombstone) {
        self.tombstones.insert(tombstone.doc, tombstone);
        for (record, sender) in from.witness_records(tombstone.doc) {
            self.record(record.clone(), *sender);
        }
    }

    pub(super) fn witness_records(
        &self,
        doc: DocId,
    ) -> impl Iterator<Item = &(Record, Option<ServerId>)> {
        let [first, last] =
            [Uuid::nil(), Uuid::max()].map(|end| (Witness::subject(doc), ServerId(end)));
        self.records.range(first..=last).map(|(_, entry)| entry)
    }

    /// Adds a record, unless the batch already has a newer one.
    pub(super) fn record(&mut self, record: Record, from: Option<ServerId>) {
        let key = (record.subject, record.server);
        let newer = self.records.get(&key).is_none_or(|(known, _)| order(known) < order(&record));
        if newer {
            self.records.insert(key, (record, from));
        }
    }

    pub(super) fn transaction(
        &self,
        schema: &Schema,
        index: &Index,
        now: Timestamp,
    ) -> Transaction {
        // With the tombstone, a store takes the new state for deleted content.
        let earlier = self.entries.keys().filter(|doc| !self.tombstones.contains_key(doc));
        let earlier = earlier.filter_map(|doc| index.tombstones.get(doc));
        let with_time = |one: &Tombstone| (*one, index.deletion_learned(&one.doc).unwrap_or(now));
        Transaction {
            changes: self.changes.iter().map(|(doc, held)| (*doc, held.into())).collect(),
            documents: self
                .entries
                .iter()
                .map(|(doc, entry)| entry.to_stored(*doc, schema))
                .collect(),
            compactions: self.compactions.iter().map(|(doc, one)| (*doc, one.clone())).collect(),
            tombstones: self.tombstones.values().chain(earlier).map(with_time).collect(),
            records: self.records.values().map(|(record, _)| record.clone()).collect(),
            purges: self.purges.clone(),
        }
    }

    /// Returns the updates that originated on this server, split into messages.
    pub(super) fn own_updates(&self) -> Vec<Updates> {
        let changes = self.own_changes.iter().map(|(doc, bytes)| {
            let changes = vec![DocChanges { doc: *doc, changes: vec![bytes.clone()] }];
            (bytes.len() + 64, Updates { changes, ..Updates::default() })
        });
        let tombstones = self
            .own_tombstones
            .iter()
            .map(|tombstone| (96, Updates { tombstones: vec![*tombstone], ..Updates::default() }));
        let own = self.records.values().filter(|(_, from)| from.is_none());
        let records = own.map(|(record, _)| {
            let size = wire_size(record);
            (size, Updates { records: vec![record.clone()], ..Updates::default() })
        });
        into_messages(changes.chain(tombstones).chain(records))
    }

    /// Drops the changes of purged documents after the commit, so that no peer gets them.
    pub(super) fn withhold_purged(&mut self) {
        let purged = BTreeSet::from_iter(&self.purges);
        if !purged.is_empty() {
            self.changes.retain(|(doc, _)| !purged.contains(doc));
            self.own_changes.retain(|(doc, _)| !purged.contains(doc));
        }
    }

    /// Adds a compaction, to be applied after the changes of this batch.
    pub(super) fn compact(&mut self, doc: DocId, compaction: Compaction) {
        if compaction.is_empty() {
            return;
        }
        let all = self.compactions.entry(doc).or_default();
        all.chunks.extend(compaction.chunks);
        all.base = compaction.base.or(all.base.take());
    }

    /// Replies to all callers that wait for this batch.
    pub(super) fn reply_all(self, committed: Result<(), CommitError>) {
        for (reply, outcome) in self.replies {
            reply(match &committed {
                Ok(()) => outcome,
                // This outcome would claim that the valid changes were committed.
                Err(error) if matches!(outcome, Err(EditError::Invalid(_))) => {
                    Err(EditError::Commit(error.clone()))
                }
                Err(error) => outcome.and(Err(EditError::Commit(error.clone()))),
            });
        }
    }
}

impl Core {
    pub(super) fn edit(
        &mut self,
        batch: &mut Batch,
        doc: DocId,
        must_exist: bool,
        author: Author,
        time: Timestamp,
        edit: EditFn,
    ) -> Result<Vec<ChangeHash>, EditError> {
        if self.is_deleted(batch, doc) {
            return Err(EditError::Deleted(doc));
        }
        let mut entry = self.entry(batch, doc);
        if must_exist && entry.is_none() {
            return Err(EditError::Unknown(doc));
        }
        let puts = catch_unwind(AssertUnwindSafe(|| edit(entry.as_ref()))).map_err(panicked)??;
        if !puts.intents.forked.is_empty() {
            return self.hold_forked(batch, doc, &puts.intents.forked);
        }
        let is_needed = Document::needs_history_to_write;
        let restored =
            self.cache.restore_history_if(is_needed, &mut *self.store, doc, &batch.changes);
        restored.map_err(|error| EditError::Commit(error.into()))?;
        if !puts.intents.copied_totals.is_empty() {
            for part in split_any(puts.intents.copied_totals.clone().into()) {
                self.change(batch, doc, entry, part, Some((SEED_AUTHOR, SEED_TIME)))?;
                entry = self.entry(batch, doc);
            }
        }
        let is_seed = puts.intents.is_seed;
        let size = Size::of(&puts.intents);
        let puts = self.resolve(doc, entry.as_ref(), puts)?;
        // The seed of an entry follows the document's changes. Readers know it by its author and time.
        let origin = match is_seed {
            true => entry.is_some().then_some((SEED_AUTHOR, SEED_TIME)),
            false => Some((author, time)),
        };
        let (mut entry, mut heads) = (entry, Vec::new());
        for part in size.split(puts) {
            let entry = entry.take().or_else(|| self.entry(batch, doc));
            heads = self.change(batch, doc, entry, part, origin)?;
        }
        Ok(heads)
    }

    /// Adds one change to a batch, unless it has no effect. The seed of a document has no origin.
    fn change(
        &mut self,
        batch: &mut Batch,
        doc: DocId,
        entry: Option<Entry>,
        puts: Puts,
        origin: Option<(Author, Timestamp)>,
    ) -> Result<Vec<ChangeHash>, EditError> {
        let touched = Touched::Keys(puts.values.keys().map(|key| key.as_str().into()).collect());
        let shown = entry.as_ref().map(|entry| &*entry.heads);
        let Self { cache, store, rng, schema, views, unchunked, .. } = self;
        let document =
            cache.get(&mut **store, doc, shown).map_err(|error| EditError::Commit(error.into()))?;
        let held = match origin {
            Some((author, time)) => document.write(puts, author, time, || Self::random(rng))?,
            None => document.seed(&puts)?,
        };
        let Some(held) = held else { return Ok(document.heads()) };
        batch.outdate(doc, entry.is_some().then_some(&touched));
        batch.entries.insert(doc, views.next(doc, entry, document, touched, schema));
        let heads = document.heads();
        batch.compact(doc, document.compact_in_haste());
        unchunked.extend(document.is_chunk_due().then_some(doc));
        batch.own_changes.push((doc, held.bytes.clone()));
        batch.changes.push((doc, held));
        Ok(heads)
    }

    /// Turns the changes to counters and lists into values, with the writer of this run. Removed items keep their
    /// lasting members.
    fn resolve(
        &mut self,
        doc: DocId,
        entry: Option<&Entry>,
        mut puts: Puts,
    ) -> Result<Puts, EditError> {
        let Self { cache, store, rng, writer, schema, .. } = self;
        let none = Fields::new();
        let fields = entry.map_or(&none, |entry| &entry.view.fields);
        let is_blind = puts.intents.is_blind;
        if !puts.intents.is_empty() {
            let loaded = cache.get(&mut **store, doc, entry.map(|entry| &*entry.heads));
            loaded.map_err(|error| EditError::Commit(error.into()))?;
            if cache.is_damaged(doc) {
                *writer = None;
            }
            let writer = writer.get_or_insert_with(|| Writer::new(Self::random(rng)));
            puts = match keys::is_derived(doc.uuid) {
                // The changes may be copied to the next document of the key, where this writer continues without them.
                true => writer.only_in(&doc.uuid, |writer| puts.resolve(fields, writer))?,
                false => puts.resolve(fields, writer)?,
            };
        }
        spare_lasting(fields, &mut puts.values, |key| schema.rule(doc.kind, key));
        entry.inspect(|entry| unseen::keep(&entry.view, &mut puts, is_blind));
        Ok(puts)
    }

    pub(super) fn delete(
        &mut self,
        batch: &mut Batch,
        doc: DocId,
        by: Author,
        at: Timestamp,
    ) -> Result<Vec<ChangeHash>, EditError> {
        if self.is_deleted(batch, doc) {
            return Ok(Vec::new());
        }
        if self.entry(batch, doc).is_none() {
            return Err(EditError::Unknown(doc));
        }
        let tombstone = Tombstone { doc, deleted_by: by, deleted_at: at };
        batch.own_tombstones.push(tombstone);
        batch.tombstones.insert(doc, tombstone);
        Ok(Vec::new())
    }

    /// Adds data from another database. Fails if it has left out an invalid change.
    pub(super) fn import(
        &mut self,
        batch: &mut Batch,
        updates: Updates,
    ) -> Result<Vec<ChangeHash>, EditError> {
        let mut effects = Effects::default();
        self.receive(batch, self.me, updates, &mut effects);
        effects.violators.pop().map_or(Ok(Vec::new()), |(_, why)| Err(EditError::Invalid(why)))
    }

    /// Adds data from a peer. It is stored and shown when the batch commits.
    pub(super) fn receive(
        &mut self,
        batch: &mut Batch,
        peer: ServerId,
        updates: Updates,
        effects: &mut Effects,
    ) {
        for tombstone in updates.tombstones {
            if !self.is_deleted(batch, tombstone.doc) {
                batch.tombstones.insert(tombstone.doc, tombstone);
            }
        }
        for record in updates.records {
            self.receive_record(batch, peer, record);
        }
        let mut by_document: BTreeMap<DocId, Vec<Bytes>> = BTreeMap::new();
        for DocChanges { doc, changes } in updates.changes {
            by_document.entry(doc).or_default().extend(changes);
        }
        for (doc, changes) in by_document {
            let (valid, invalid): (Vec<_>, Vec<_>) =
                changes.iter().map(validate::change).partition(Result::is_ok);
            if let Some(error) = invalid.into_iter().find_map(Result::err) {
                effects.violators.push((peer, format!("{doc}: {error}")));
            }
            self.receive_changes(batch, peer, doc, valid.into_iter().flatten().collect());
        }
    }

    pub(super) fn receive_changes(
        &mut self,
        batch: &mut Batch,
        peer: ServerId,
        doc: DocId,
        mut changes: Vec<validate::ValidChange>,
    ) {
        if !self.takes_changes(batch, doc) {
            return;
        }
        changes.extend(self.pending.take(doc));
        let entry = self.entry(batch, doc);
        let shown = entry.as_ref().map(|entry| &*entry.heads);
        let Self { cache, store, schema, pending, views, unchunked, .. } = self;
        let is_needed = |document: &Document| document.needs_history_for(&changes);
        if let Err(error) = cache.restore_history_if(is_needed, &mut **store, doc, &batch.changes) {
            return self.outage.note(&error);
        }
        // Cold layers are read from the store, which does not contain this batch yet.
        let unstored = batch.entries.contains_key(&doc);
        if unstored && !cache.can_receive(doc, &changes) {
            if pending.insert(doc, changes) {
                batch.missing.insert((peer, doc));
            }
            return;
        }
        let document = match cache.get_for(&mut **store, doc, shown, &changes) {
            Ok(document) => document,
            Err(error) => return self.outage.note(&error),
        };
        // After damage, the entry shows other changes than the document has.
        let before = entry.filter(|entry| *entry.heads == document.heads());
        let (receipt, touched) = document.receive_touching(changes);
        if !receipt.forks.is_empty() {
            let forks = &receipt.forks;
            tracing::error!(%doc, %peer, ?forks, "different changes have the same actor and sequence number: two servers run on copies of one disk, or a server was restored while it ran");
        }
        if !receipt.waiting.is_empty() && pending.insert(doc, receipt.waiting) {
            batch.missing.insert((peer, doc));
        }
        if receipt.held.is_empty() {
            return;
        }
        if document.is_damaged() {
            // Stored changes may have waited for these ones.
            self.unread.insert(doc);
        }
        let is_plain = before.as_ref().is_some_and(|before| !before.heads.is_empty())
            && receipt.held.len() == 1
            && document.heads().len() == 1;
        batch.outdate(doc, is_plain.then_some(&touched));
        batch.entries.insert(doc, views.next(doc, before, document, touched, schema));
        batch.compact(doc, document.compact_in_haste());
        unchunked.extend(document.is_chunk_due().then_some(doc));
        batch.changes.extend(receipt.held.into_iter().map(|held| (doc, held)));
    }

    /// Requests the missing dependencies of changes from the peers that sent the changes.
    pub(super) fn ask_for_missing(
        &mut self,
        missing: BTreeSet<(ServerId, DocId)>,
        effects: &mut Effects,
    ) {
        for (peer, doc) in missing {
            let key = ItemKey::document(doc);
            let want = Want { key, have: self.have(doc) };
            effects.sends.push((vec![peer], Message::Pull { number: 0, wants: vec![want] }));
        }
    }

    fn receive_record(&mut self, batch: &mut Batch, peer: ServerId, record: Record) {
        let key = (record.subject, record.server);
        let in_batch = batch.records.get(&key).map(|(record, _)| record.clone());
        let known = in_batch.or_else(|| self.read(|index| index.records.get(&key).cloned()));
        if record.server != self.me || self.shown.mirror.load(Relaxed) {
            if known.is_none_or(|known| order(&known) < order(&record)) {
                batch.record(record, Some(peer));
            }
            return;
        }
        // After a restore, a peer can return a record of this server that its database does not
        // contain. Publish again, with a higher run: the value from the current run, or else the
        // returned one, which is newer than the database.
        let number = (record.run, record.n);
        let unknown = |known: &Record| (known.run, known.n) <= number && *known != record;
        if !known.as_ref().is_none_or(unknown) {
            return;
        }
        self.run = self.run.max(record.run.saturating_add(1));
        let current = known.filter(|known| known.run >= self.first_run);
        let value = current.map_or(record.value, |known| known.value);
        let renewed = self.own_record(record.subject, value);
        batch.record(renewed, None);
    }

    pub(super) fn is_deleted(&self, batch: &Batch, doc: DocId) -> bool {
        batch.tombstones.contains_key(&doc)
            || self.read(|index| index.tombstones.contains_key(&doc))
    }

    /// Returns whether this server stores changes of a document; see [`Index::takes_changes`].
    pub(super) fn takes_changes(&self, batch: &Batch, doc: DocId) -> bool {
        batch.entries.contains_key(&doc) || self.read(|index| index.takes_changes(doc, self.wall))
    }

    /// Returns a live or deleted document as the batch has changed it so far.
    pub(super) fn entry(&self, batch: &Batch, doc: DocId) -> Option<Entry> {
        let in_batch = batch.entries.get(&doc).cloned();
        in_batch.or_else(|| self.read(|index| index.held(doc).cloned()))
    }
}

/// Returns the sort key of a record. Of two records by one server, the one with the larger key
/// wins.
///
/// A restored server can use a number twice. The value then decides: any order will do if all
/// servers use the same.
fn order(record: &Record) -> (u64, u64, Option<&[u8]>) {
    (record.run, record.n, record.value.as_deref())
}

pub(crate) fn panicked(payload: Box<dyn Any + Send>) -> EditError {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    EditError::Panicked(text.unwrap_or("no message").to_owned())
}
