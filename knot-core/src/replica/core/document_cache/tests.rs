//! Documents that leave the cache, compared with a replay of their stored changes.

use proptest::prelude::*;
use uuid::Uuid;

use super::DocumentCache;
use crate::{
    clock::Timestamp,
    doc::{Compaction, Document, Held, LayerPolicy, StoredChange, validate},
    id::{Author, ChangeHash, DocId, Kind},
    schema::{Fields, Scalar, Schema},
    store::{Store as _, Transaction, memory::MemoryStore},
};

const DOC: DocId = DocId { kind: Kind::new("note"), uuid: Uuid::nil() };

struct Server {
    cache: DocumentCache,
    store: MemoryStore,
    shown: Option<Vec<ChangeHash>>,
    /// The source of new actors.
    random: u128,
}

impl Server {
    fn new(me: u8, max_changes: usize) -> Self {
        let cache = DocumentCache::new(LayerPolicy { max_changes, max_unchunked: 8 }, [me; 32]);
        Self { cache, store: MemoryStore::new(), shown: None, random: u128::from(me) << 64 }
    }

    /// Returns a server whose document has left memory after five edits, and their changes.
    fn suspended() -> (Self, Vec<Held>) {
        let mut server = Self::new(0, 1_000);
        let changes = Vec::from_iter((0..5).map(|n| server.edit(&[0], n).unwrap()));
        server.leave(true);
        (server, changes)
    }

    fn document(&mut self) -> &mut Document {
        self.cache.get(&mut self.store, DOC, self.shown.as_deref()).unwrap()
    }

    fn replay(&mut self, all_layers: bool) -> Document {
        Document::load(&self.store.load(DOC, all_layers).unwrap(), self.cache.layering).0
    }

    fn edit(&mut self, keys: &[u8], value: i64) -> Option<Held> {
        self.random += 1;
        let actor = self.random.to_be_bytes();
        let puts: Fields = keys.iter().map(|key| (key.to_string(), Scalar::Int(value))).collect();
        let edit = |document: &mut Document| {
            document
                .edit(puts.clone(), Author::User(Uuid::nil()), Timestamp(value), || actor)
                .unwrap()
        };
        let is_needed = Document::needs_history_to_write;
        self.cache.restore_history_if(is_needed, &mut self.store, DOC, &[]).unwrap();
        let has_resumed = self.cache.peek(DOC).is_none() && self.document().is_shortened();
        let held = edit(self.document());
        if has_resumed {
            let mut replayed =
                self.replay(false).continuing(|layer| self.cache.actors.of(DOC, layer));
            assert_eq!(held.clone().map(|one| one.bytes), edit(&mut replayed).map(|one| one.bytes));
        }
        self.commit(held.as_slice());
        held
    }

    fn receive(&mut self, changes: &[Held]) {
        let changes =
            Vec::from_iter(changes.iter().map(|held| validate::change(&held.bytes).unwrap()));
        let is_needed = |document: &Document| document.needs_history_for(&changes);
        self.cache.restore_history_if(is_needed, &mut self.store, DOC, &[]).unwrap();
        let document = self.cache.get_for(&mut self.store, DOC, self.shown.as_deref(), &changes);
        let receipt = document.unwrap().receive(changes);
        assert!(receipt.forks.is_empty() && receipt.waiting.is_empty());
        self.commit(&receipt.held);
    }

    fn commit(&mut self, held: &[Held]) {
        let changes = held.iter().map(|held| (DOC, StoredChange::from(held))).collect();
        let compactions = vec![(DOC, self.document().compact())];
        self.store.commit(&Transaction { changes, compactions, ..Transaction::default() }).unwrap();
        self.cache.shorten(DOC);
        let state = |one: &Document| (one.heads(), one.view(DOC.kind, &Schema::new()));
        let shown = state(self.document());
        assert_eq!(shown, state(&self.replay(true)));
        assert_eq!(shown.1.unapplied, 0);
        self.shown = Some(shown.0);
    }

    fn leave(&mut self, stores: bool) {
        self.cache.displace(DOC);
        if stores && let Some(base) = self.cache.suspended.take().remove(&DOC) {
            let compactions = vec![(DOC, Compaction { chunks: Vec::new(), base: Some(base) })];
            self.store.commit(&Transaction { compactions, ..Transaction::default() }).unwrap();
        }
    }

    fn put_row(&mut self, change: StoredChange) {
        let changes = vec![(DOC, change)];
        self.store.commit(&Transaction { changes, ..Transaction::default() }).unwrap();
    }
}

#[test]
fn a_document_that_keeps_leaving_resumes_and_does_not_grow() {
    let ((mut author, changes), mut peer) = (Server::suspended(), Server::new(1, 1_000));
    peer.receive(&changes);
    for n in 5..60 {
        peer.receive(author.edit(&[0], n).as_slice());
        for server in [&mut author, &mut peer] {
            server.leave(n % 2 == 0);
            assert!(server.document().is_shortened(), "{n}");
            server.leave(false);
        }
    }
    assert!(author.store.load_base(DOC).unwrap().unwrap().len() < 1_000);
}

#[test]
fn other_heads_or_further_rows_need_a_replay() {
    let (mut server, _) = Server::suspended();
    server.shown = Some(vec![ChangeHash([1; 32])]);
    assert!(!server.document().is_shortened());

    let (mut server, changes) = Server::suspended();
    server.put_row(StoredChange { number: 5, ..StoredChange::from(&changes[2]) });
    assert_eq!(server.edit(&[0], 5).unwrap().number, 6);
}

#[test]
fn an_actor_ends_when_its_change_is_lost() {
    let (mut server, _) = Server::suspended();
    let before = server.store.clone();
    let lost = server.edit(&[0], 5).unwrap();
    server.cache.evict(DOC);
    server.store = before;
    server.edit(&[0], 6).unwrap();
    server.receive(&[lost]);
    assert_eq!(server.document().heads().len(), 2);
}

proptest! {
    #[test]
    fn a_resumed_document_reads_writes_and_receives_as_a_replayed_one(
        max_changes in 4..40_usize,
        steps in prop::collection::vec((0..3_usize, [0..4_u8, 0..4_u8], 0..3_i64, 0..6_u8, 0..6_u8), 0..40),
    ) {
        let mut servers = [0, 1, 2].map(|me| Server::new(me, max_changes));
        let (mut log, mut received) = (Vec::<Held>::new(), [0_usize; 3]);
        for (me, keys, value, lag, leaving) in steps {
            let server = &mut servers[me];
            if lag > 0 {
                server.leave(leaving % 2 == 0);
                for held in &log[received[me]..] {
                    server.receive(std::slice::from_ref(held));
                }
                received[me] = log.len();
            }
            match leaving {
                0..4 => server.leave(leaving < 2),
                4 => server.cache.evict(DOC),
                _ => {}
            }
            log.extend(server.edit(&keys, value));
            assert!(!server.cache.is_damaged(DOC));
        }
    }
}
