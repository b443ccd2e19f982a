//! The replica's state machine. It processes inputs in batches and commits each batch in one
//! transaction. Only then does it show, send or acknowledge anything in the batch.
//!
//! It has no socket, clock or task: the time and a random seed are passed in, and messages are
//! returned. So the simulator runs exactly the code that a server runs.

mod acks;
mod actors;
mod batch;
mod chunks;
mod deleted;
mod document_cache;
mod effects;
mod erase;
mod gossip;
mod input;
mod loaded;
mod lull;
mod outage;
mod pending;
mod presence;
mod publish;
mod recovery;
mod searches;
mod shown;
#[cfg(feature = "sim")]
mod snapshot;
mod suspended;
mod unseen_creations;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use acks::Acks;
pub use acks::DurableError;
pub(crate) use acks::DurableReply;
use batch::Batch;
pub(crate) use batch::{EditFn, Reply, Write, WritesReply, panicked};
use deleted::Unsettled;
use document_cache::{DocumentCache, Item};
pub(crate) use effects::Effects;
pub(crate) use input::Input;
use lull::Lull;
use outage::Outage;
use pending::Pending;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use searches::Searches;
pub(crate) use searches::{Progress, Sought};
pub(crate) use shown::Shown;
use tokio_util::sync::DropGuard;

use super::{
    CommitError, EditError, Precondition,
    grace::Lingering,
    index::{Entry, Index},
    memo,
    steady::Reading,
    views::Views,
    watch::Changed,
};
use crate::{
    clock::Timestamp,
    doc::LayerPolicy,
    id::{DocId, Kind, ServerId},
    migrations,
    record::Tombstone,
    schema::{Schema, Writer},
    store::{DeletedDocument, Error as StoreError, Store, StoredDocument, Transaction},
    sync::{
        AntiEntropy, Input as SyncInput, Message, Output as SyncOutput, Updates, heads_digest,
        plumtree::Plumtree, presence::Presence, record_digest, tombstone_digest,
    },
    wire,
};

/// The state of a replica; see the [module](self).
pub(crate) struct Core {
    me: ServerId,
    schema: Schema,
    shown: Arc<Shown>,
    store: Box<dyn Store>,
    cache: DocumentCache,
    views: Views,
    anti_entropy: AntiEntropy,
    gossip: Plumtree,
    presence: Presence,
    lingering: Lingering,
    pending: Pending,
    acks: Acks,
    searches: Searches,
    memos: memo::Rows,
    /// Deletions that a failed commit may have written. The next commit includes them again.
    in_doubt: Batch,
    /// Documents that the next commit erases, if they are deleted.
    erasing: BTreeSet<DocId>,
    /// Documents that may have more changes in the store than readers see.
    unread: BTreeSet<DocId>,
    /// Documents whose chunks are rewritten when the replica is idle.
    unchunked: BTreeSet<DocId>,
    /// The earliest time for that.
    next_chunks: Duration,
    outage: Outage,
    rng: StdRng,
    /// The writer of counters and lists, which the first such edit creates.
    writer: Option<Writer>,
    run: u64,
    /// The number of this run at the start. `run` rises further if a peer returns a record
    /// of a later run.
    first_run: u64,
    /// The number of this server's last record or presence in this run.
    number: u64,
    /// The clocks at the last tick.
    last_tick: Reading,
    /// The steady time of the last tick.
    wall: Timestamp,
    unsettled: Unsettled,
    /// When the core last looked for deleted documents to purge.
    swept: Duration,
    lull: Lull,
    /// When a document was last checked for damage, and which one.
    scrubbed: (Duration, Option<DocId>),
    /// Ends the streams of readers.
    _running: DropGuard,
}

impl Core {
    /// Opens a store. Reads views, heads, tombstones and records, but no changes.
    pub(crate) fn open(
        me: ServerId,
        schema: Schema,
        mut store: Box<dyn Store>,
        seed: [u8; 32],
        wall: Timestamp,
        layering: LayerPolicy,
    ) -> Result<Self, StoreError> {
        if schema.redeclared().any(|kind| kind == Kind::SERVER) {
            return Err(StoreError::Redeclared(Kind::SERVER));
        }
        store.migrate(&schema)?;
        let (mut documents, mut outdated) = (Vec::new(), Vec::new());
        let contents = store.open_each(&mut |stored| {
            let doc = stored.doc;
            match current_entry(&schema, stored) {
                Some(entry) => documents.push((doc, entry)),
                None => outdated.push(doc),
            }
        })?;
        let shown = Arc::<Shown>::default();
        let (memos, left) = memo::Rows::open(&mut *store);
        *shown.memos.lock() = left;
        let last_tick = Reading { wall, elapsed: Duration::ZERO };
        shown.clock.lock().now(last_tick);
        let mut rng = StdRng::from_seed(seed);
        let gossip = Plumtree::new(rng.random());
        let mut core = Self {
            _running: shown.stopped.clone().drop_guard(),
            outage: Outage::new(shown.failure.clone()),
            me,
            schema,
            shown,
            store,
            cache: DocumentCache::new(layering, seed),
            views: Views::default(),
            anti_entropy: AntiEntropy::new(me),
            gossip,
            presence: Presence::new(me, contents.run),
            lingering: Lingering::default(),
            pending: Pending::default(),
            acks: Acks::default(),
            searches: Searches::default(),
            memos,
            in_doubt: Batch::default(),
            erasing: BTreeSet::new(),
            unread: BTreeSet::new(),
            unchunked: BTreeSet::new(),
            next_chunks: Duration::ZERO,
            rng,
            writer: None,
            run: contents.run,
            first_run: 0,
            number: 0,
            last_tick,
            wall,
            unsettled: Unsettled::default(),
            swept: Duration::ZERO,
            lull: Lull::default(),
            scrubbed: (Duration::ZERO, None),
        };
        let mut index = Index::new(&core.schema);
        contents.recent.iter().for_each(|doc| index.recent.note(Duration::ZERO, *doc));
        for tombstone in contents.tombstones {
            index.tombstones.insert(tombstone.doc, tombstone);
            core.put_item(Item::Document(tombstone.doc), tombstone_digest());
        }
        for record in contents.records {
            if record.server == me {
                core.run = core.run.max(record.run.saturating_add(1));
            }
            core.put_item(Item::of(&record), record_digest(&record));
            index.records.insert((record.subject, record.server), record);
        }
        index.damaged_records.extend(contents.damaged_records);
        core.first_run = core.run;
        let mut rebuilt = Vec::new();
        for doc in outdated.into_iter().filter(|doc| !index.tombstones.contains_key(doc)) {
            let entry = core.reread(doc)?;
            rebuilt.push(entry.to_stored(doc, &core.schema));
            documents.push((doc, entry.packed()));
            core.cache.trim();
        }
        documents.retain(|(doc, _)| !index.tombstones.contains_key(doc));
        index.documents = documents.into_iter().collect();
        for (doc, entry) in &index.documents {
            core.put_item(Item::Document(*doc), heads_digest(&entry.heads));
        }
        for DeletedDocument { document, since } in contents.deleted_documents {
            let doc = document.doc;
            let entry = current_entry(&core.schema, document);
            index.add_deleted(doc, entry.map_or_else(|| core.reread(doc), Ok)?, since);
            if !index.tombstones.contains_key(&doc)
                && let Some(tombstone) = Tombstone::replacement(doc, since, me)
            {
                index.tombstones.insert(doc, tombstone);
                core.in_doubt.tombstones.insert(doc, tombstone);
            }
        }
        // The store knows only that these deletions were among the last commits, not when they
        // arrived.
        for doc in contents.recent {
            if index.tombstones.contains_key(&doc) && !index.deleted.contains_key(&doc) {
                index.note_deletion(doc, wall);
            }
        }
        for doc in
            index.witnessed().into_iter().chain(Vec::from_iter(index.deleted.keys().copied()))
        {
            index.agree_on_tombstone(doc);
            if index.takes_changes(doc, wall) {
                core.unsettled.note(doc);
            }
        }
        core.erasing.extend(index.deleted.keys().filter(|doc| index.has_erasure(**doc)));
        core.write(|shown| *shown = index);
        // Saves the next start from rebuilding these views.
        let rebuilt = Transaction { documents: rebuilt, ..Transaction::default() };
        if !rebuilt.is_empty()
            && let Err(error) = core.store.commit(&rebuilt)
        {
            tracing::warn!(%error, "cannot store rebuilt views: the next start rebuilds them again");
        }
        core.show_root();
        Ok(core)
    }

    /// Returns the state shared with readers.
    pub(crate) fn shown(&self) -> Arc<Shown> {
        Arc::clone(&self.shown)
    }

    /// Returns the number of the current run.
    pub(crate) fn run(&self) -> u64 {
        self.run
    }

    /// Processes a batch of inputs: commits one transaction, then does everything that follows from
    /// it.
    ///
    /// Inputs that only read come after the commit, so that no reply depends on data that may still
    /// fail to commit.
    pub(crate) fn step(&mut self, now: Duration, mut inputs: Vec<Input>) -> Effects {
        self.check_store(now);
        inputs.retain(|input| !self.outage.drops(input));
        let mut effects = Effects::default();
        let mut batch = std::mem::take(&mut self.in_doubt);
        let changed = self.settle_deleted(now, &mut batch, &mut effects);
        self.show_unread(&mut batch);
        changed.into_iter().for_each(|doc| _ = self.keep_unseen_creations(&mut batch, doc));
        let only_time = inputs.iter().all(|input| matches!(input, Input::Tick(_)));
        let idle = self.lull.note(now, only_time);
        let mut others = Vec::new();
        for input in inputs {
            let before = batch.own_counts();
            let (input, memo) = match input {
                Input::WithMemo(input, memo) => (*input, Some(memo)),
                input => (input, None),
            };
            let (input, precondition) = match input {
                Input::Provided(input, precondition) => (*input, Some(precondition)),
                input => (input, None),
            };
            if let Some(Err(error)) = precondition.as_ref().map(|one| self.check(&batch, one)) {
                input.refuse(error);
                continue;
            }
            match input {
                Input::Edit { doc, must_exist, author, time, edit, reply } => {
                    let outcome = self.edit(&mut batch, doc, must_exist, author, time, edit);
                    batch.reply(reply, outcome);
                }
                Input::Delete { doc, author, time, reply } => {
                    let outcome = self.delete(&mut batch, doc, author, time);
                    batch.reply(reply, outcome);
                }
                Input::Batch { writes, author, time, reply } => {
                    self.write_all(&mut batch, writes, author, time, reply);
                }
                Input::PublishRecord { subject, value, reply } => {
                    let record = self.own_record(subject, value);
                    batch.record(record, None);
                    batch.reply(reply, Ok(Vec::new()));
                }
                Input::Message(peer, Message::Updates(updates)) => {
                    let updates = self.keep_new(now, &mut batch, peer, updates, &mut effects);
                    self.receive(&mut batch, peer, updates, &mut effects);
                }
                Input::Import { updates, reply } => {
                    let outcome = self.import(&mut batch, updates);
                    batch.reply(reply, outcome);
                }
                other => others.push(other),
            }
            if let Some(memo) = memo {
                batch.add_memo(memo, before);
            }
            precondition.filter(|_| batch.own_counts() != before).inspect(Precondition::spend);
        }
        if idle {
            self.rewrite_chunks_slowly(now, &mut batch);
        }
        if self.cache.suspended.is_due() {
            self.store_suspended(&mut batch);
        }
        self.show_damaged(&mut batch);
        self.witness_deletions(&mut batch);
        self.keep_new_unseen_creations(&mut batch);
        self.sweep(now, &mut batch);
        self.purge_erased(&mut batch);
        let missing = std::mem::take(&mut batch.missing);
        self.commit(now, batch, &mut effects);
        self.ask_for_missing(missing, &mut effects);
        for input in others {
            self.handle(now, input, &mut effects);
        }
        self.answer_deferred(&mut effects);
        self.send_presence(now, &mut effects);
        self.attach_witnesses(&mut effects);
        self.trim_cache();
        if idle {
            self.maintain();
        }
        self.scrub(now, idle, &mut effects);
        effects.wake = self.gossip.wake();
        effects
    }

    /// Compares a precondition with the document as earlier inputs of the batch have left it.
    fn check(&self, batch: &Batch, precondition: &Precondition) -> Result<(), EditError> {
        let doc = precondition.doc();
        let entry = self.entry(batch, doc).filter(|_| !self.is_deleted(batch, doc));
        precondition.check(entry.as_ref().map(|entry| &*entry.heads))
    }

    /// Brings the cache within its limit, and packs the views of the documents that leave it.
    fn trim_cache(&mut self) {
        for doc in self.cache.trim() {
            self.unchunked.remove(&doc);
            self.views.forget(doc);
            if let Some(entry) = self.read(|index| index.documents.get(&doc).cloned()) {
                let entry = entry.packed();
                self.write(|index| {
                    index.documents.insert(doc, entry);
                    // Otherwise, indexes would keep the unpacked view.
                    self.shown.marks.add(&std::iter::once(doc));
                });
            }
        }
    }

    /// Lets the store do maintenance that is not urgent.
    fn maintain(&mut self) {
        self.memos.stage(&mut *self.store, &[]);
        if let Err(error) = self.store.maintain() {
            self.outage.note(&error);
        }
    }

    fn handle(&mut self, now: Duration, input: Input, effects: &mut Effects) {
        match input {
            Input::PublishPresence { subject, value } => self.publish_presence(subject, value),
            Input::Load { doc, all_layers, reply } => reply(self.store.load(doc, all_layers)),
            Input::Read(read) => read(&mut *self.store),
            Input::Holds { doc, heads, reply } => reply(self.holds(doc, &heads)),
            Input::Search { sought, reply } => reply(self.search(now, &sought, effects)),
            Input::DurableOn { edit, servers, bound, reply } => {
                self.wait_until_held(now, edit, servers, bound, reply, effects);
            }
            Input::Equals { peer, reply } => reply(self.anti_entropy.equals(peer)),
            Input::SendRoot(peer) => {
                let root = self.anti_entropy.announce_root(peer).into_iter().collect();
                self.sync_outputs(root, effects);
            }
            Input::PeerUp(peer) => self.peer_up(now, peer, effects),
            Input::PeerDown(peer) => self.peer_down(now, peer, effects),
            Input::PeerStopped(peer) => self.end_lingering(now, Some(peer)),
            Input::Message(peer, Message::Pull { number, wants }) => {
                let replies = self.answer_pull(number, wants).into_iter();
                effects.sends.extend(replies.map(|message| (vec![peer], message)));
            }
            Input::Message(peer, Message::Presence(records)) => {
                self.receive_presence(now, peer, records)
            }
            Input::Message(peer, Message::IHave(ids)) => self.gossip.i_have(now, peer, &ids),
            Input::Message(peer, Message::Graft(wants)) => self.receive_graft(peer, wants, effects),
            Input::Message(peer, Message::Prune) => self.gossip.prune(now, peer),
            Input::RoundTrip(peer, time) => self.gossip.round_trip(now, peer, time),
            Input::Missed(peer) => {
                self.presence.missed(now, peer);
                *self.shown.missed.write().entry(peer).or_default() += 1;
                self.sync_input(now, SyncInput::Missed(peer), effects);
            }
            Input::Message(_, Message::AckRequest(_)) if self.shown.rebuilding.load(Relaxed) => {}
            Input::Message(peer, Message::AckRequest(edits)) => {
                self.receive_ack_request(now, peer, edits, effects);
            }
            Input::Message(peer, Message::Ack(edits)) => {
                self.searches.acknowledged(peer, &edits);
                self.receive_ack(peer, edits);
            }
            Input::Message(peer, Message::Pulled { number, rest }) => {
                self.searches.pulled(peer, number, rest.is_empty());
                let pulled = SyncInput::Message(peer, Message::Pulled { number, rest });
                self.sync_input(now, pulled, effects);
            }
            Input::Message(peer, message) => {
                self.sync_input(now, SyncInput::Message(peer, message), effects);
            }
            Input::Tick(wall) => {
                self.last_tick = Reading { wall, elapsed: now };
                self.wall = self.shown.clock.lock().now(self.last_tick);
                self.shown.marks.release();
                let outputs = self.gossip.tick(now);
                self.gossip_outputs(now, outputs, effects);
                self.sync_input(now, SyncInput::Tick, effects);
                self.acks_tick(now, effects);
                self.end_lingering(now, None);
            }
            Input::Edit { .. }
            | Input::Delete { .. }
            | Input::Batch { .. }
            | Input::WithMemo(..)
            | Input::Provided(..)
            | Input::PublishRecord { .. }
            | Input::LiveChanged
            | Input::Import { .. } => {}
        }
    }

    /// Sets the number of linked peers up to which updates go directly to each of them. With more,
    /// updates spread along the tree.
    #[cfg(feature = "sim")]
    pub(crate) fn set_direct(&mut self, peers: usize) {
        self.gossip.set_direct(peers);
    }

    fn put_item(&mut self, item: Item, digest: [u8; 32]) {
        let key = self.cache.register(item);
        self.anti_entropy.handle(Duration::ZERO, SyncInput::Put(key, digest));
    }

    fn sync_input(&mut self, now: Duration, input: SyncInput, effects: &mut Effects) {
        let outputs = self.anti_entropy.handle(now, input);
        self.sync_outputs(outputs, effects);
    }

    fn sync_outputs(&mut self, outputs: Vec<SyncOutput>, effects: &mut Effects) {
        for output in outputs {
            match output {
                SyncOutput::Send(peer, message) => effects.sends.push((vec![peer], message)),
                SyncOutput::Pull(peer, number, keys) => {
                    *self.shown.pulled.write().entry(peer).or_default() += keys.len() as u64;
                    let wants = self.wants(keys);
                    effects.sends.push((vec![peer], Message::Pull { number, wants }));
                }
            }
        }
    }

    fn show_root(&self) {
        *self.shown.root.write() = self.anti_entropy.root();
    }

    fn read<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        self.shown.read(read)
    }

    fn write(&self, write: impl FnOnce(&mut Index)) {
        self.shown.write(write);
    }

    fn random(rng: &mut StdRng) -> [u8; 16] {
        let mut bytes = [0; 16];
        rng.fill_bytes(&mut bytes);
        bytes
    }
}

/// Returns the entry of a stored document, unless its view must be rebuilt.
fn current_entry(schema: &Schema, stored: StoredDocument) -> Option<Entry> {
    let kind = stored.doc.kind;
    let view =
        stored.view.filter(|view| stored.schema == schema.version(kind) && view.unapplied == 0);
    Some(Entry::new(kind, schema, stored.heads, migrations::stored_view(view?)?).packed())
}

/// The target size of a message with updates, in bytes.
const TARGET_FRAME_LEN: usize = 256 << 10;

/// Returns the encoded size of a value. Only used to decide where to split messages.
fn wire_size<T: serde::Serialize>(value: &T) -> usize {
    wire::encode(value).map_or(TARGET_FRAME_LEN, |bytes| bytes.len())
}

/// Merges updates, each given with its size, into messages of about [`TARGET_FRAME_LEN`] bytes.
fn into_messages(updates: impl IntoIterator<Item = (usize, Updates)>) -> Vec<Updates> {
    let mut frames: Vec<(usize, Updates)> = Vec::new();
    for (size, part) in updates {
        match frames.last_mut() {
            Some((filled, frame)) if *filled + size <= TARGET_FRAME_LEN => {
                *filled += size;
                frame.changes.extend(part.changes);
                frame.tombstones.extend(part.tombstones);
                frame.records.extend(part.records);
            }
            _ => frames.push((size, part)),
        }
    }
    frames.into_iter().map(|(_, frame)| frame).collect()
}
