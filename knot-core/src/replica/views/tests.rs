//! Compares views that are updated key by key with views that are computed in full.

use std::collections::BTreeMap;

use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::{
    clock::Timestamp,
    doc::{LayerPolicy, Stored, StoredChange, validate},
    id::{Author, Kind, ServerId},
    schema::{MergeRule, Scalar},
};

const DOC: DocId = DocId { kind: Kind::new("thing"), uuid: Uuid::nil() };
const KEYS: [&str; 5] = ["name", "largest", "set/a", "set/b", "filler/0"];

fn schema() -> Schema {
    let rules = vec![("largest", MergeRule::LargestWins), ("set", MergeRule::RemovalWins)];
    Schema::of_rules(DOC.kind, rules)
}

/// The parts of a core that keep one document's view.
struct Server {
    actor: u8,
    document: Document,
    /// All held changes, from which cold layers are loaded.
    stored: Stored,
    views: Views,
    entry: Option<Entry>,
}

impl Server {
    fn new(actor: u8, layering: LayerPolicy) -> Self {
        let (stored, views, entry) = Default::default();
        Self { actor, document: Document::new(layering), stored, views, entry }
    }

    fn edit(&mut self, puts: BTreeMap<String, Scalar>) {
        let touched = Touched::Keys(puts.keys().map(|key| key.as_str().into()).collect());
        let author = Author::Server(ServerId(Uuid::nil()));
        let held = self.document.edit(puts, author, Timestamp(1), || [self.actor; 16]).unwrap();
        self.stored.changes.extend(held.iter().map(StoredChange::from));
        self.show(touched);
    }

    fn receive(&mut self, changes: &[StoredChange], layering: LayerPolicy) {
        let changes: Vec<_> =
            changes.iter().map(|change| validate::change(&change.bytes).unwrap()).collect();
        if !self.document.can_receive(&changes) {
            self.document = Document::load(&self.stored, layering).0;
        }
        let (receipt, touched) = self.document.receive_touching(changes);
        self.stored.changes.extend(receipt.held.iter().map(StoredChange::from));
        self.show(touched);
    }

    fn show(&mut self, touched: Touched) {
        let before = self.entry.take();
        self.entry = Some(self.views.next(DOC, before, &self.document, touched, &schema()));
        self.document.compact();
    }

    /// Returns an earlier view after reading its changed keys again, if these are known.
    fn follow(&self, before: &Entry) -> Option<View> {
        let keys = self.views.changed(DOC, before, self.entry.as_ref()?)?.iter().map(|key| &**key);
        Some(self.document.refreshed(DOC.kind, &schema(), (*before.view).clone(), keys))
    }

    fn view(&self) -> Arc<View> {
        self.entry.as_ref().unwrap().view.to_arc()
    }
}

fn filler(keys: usize) -> BTreeMap<String, Scalar> {
    (0..keys).map(|n| (format!("filler/{n}"), Scalar::Bool(true))).collect()
}

#[derive(Clone, Debug)]
enum Step {
    Edit(Vec<(&'static str, Option<i64>)>),
    /// Receives the first changes of another server, at most this many.
    Receive(usize, usize),
}

fn step() -> impl Strategy<Value = Step> {
    let put = (prop::sample::select(KEYS.to_vec()), prop::option::weighted(0.7, 0..3_i64));
    prop_oneof![
        prop::collection::vec(put, 1..3).prop_map(Step::Edit),
        (0..3_usize, 1..30_usize).prop_map(|(from, count)| Step::Receive(from, count)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn updated_views_equal_full_views(
        max_changes in prop_oneof![Just(2_000), 2..6_usize],
        // Two servers with one actor id cause forks.
        third_actor in prop_oneof![4 => Just(3), 1 => Just(1)],
        keys in prop_oneof![Just(1), Just(MIN_KEYS - 1), Just(MIN_KEYS + 8)],
        steps in prop::collection::vec((0..3_usize, step(), 0..3_u8), 1..40),
    ) {
        let layering = LayerPolicy { max_changes, ..LayerPolicy::default() };
        let mut servers = [1, 2, third_actor].map(|actor| Server::new(actor, layering));
        servers.iter_mut().for_each(|server| server.edit(filler(keys)));
        let mut readers = Vec::new();
        for (at, step, shared) in steps {
            // The view belongs to the batch alone, is shown, or is also kept by a reader.
            let shown = (shared > 0).then(|| servers[at].view());
            readers.extend(shown.iter().filter(|_| shared > 1).map(|v| (v.clone(), (**v).clone())));
            let before = servers[at].entry.clone().filter(|_| shared > 0);
            match step {
                Step::Edit(puts) => {
                    let scalar = |value: Option<i64>| value.map_or(Scalar::Null, Scalar::Int);
                    servers[at].edit(puts.iter().map(|(k, v)| ((*k).into(), scalar(*v))).collect());
                }
                Step::Receive(from, count) => {
                    let changes = servers[from].stored.changes.iter().take(count).cloned();
                    let changes: Vec<_> = changes.collect();
                    servers[at].receive(&changes, layering);
                }
            }
            let full = servers[at].document.view(DOC.kind, &schema());
            prop_assert_eq!(&*servers[at].view(), &full);
            if let Some(followed) = before.and_then(|before| servers[at].follow(&before)) {
                prop_assert_eq!(&followed, &full);
            }
        }
        prop_assert!(readers.iter().all(|(kept, as_read)| **kept == *as_read));
    }
}

#[test]
fn only_a_large_view_displaces_a_spare() {
    for (keys, gets_spare) in [(1, false), (MIN_KEYS, true)] {
        let mut server = Server::new(1, LayerPolicy::default());
        for n in 1..=MAX_SPARES {
            let (view, stale, heads) = Default::default();
            let other = DocId { uuid: Uuid::from_u128(n as u128), ..DOC };
            server.views.0.insert(other, Spare { view, stale, heads });
        }
        server.edit(filler(keys));
        let _shown = server.view();
        server.edit([("name".to_owned(), Scalar::Int(1))].into());
        assert_eq!(server.views.0.contains_key(&DOC), gets_spare);
        assert_eq!(server.views.0.len(), MAX_SPARES);
    }
}

#[test]
fn a_document_alternates_between_two_views_without_copying() {
    [5, 1_000].into_iter().for_each(assert_alternates);
}

fn assert_alternates(keys: usize) {
    let layering = LayerPolicy::default();
    let [mut sender, mut receiver] = [1, 2].map(|actor| Server::new(actor, layering));
    sender.edit(filler(keys));
    receiver.receive(&sender.stored.changes, layering);
    // A copy would allocate each key again.
    let address = |view: &View| view.fields.first_key_value().unwrap().0.as_ptr();
    let mut addresses = Vec::new();
    for n in 1..=6 {
        sender.edit([("name".to_owned(), Scalar::Text(n.to_string()))].into());
        let (shown, before) = (receiver.view(), receiver.entry.clone().unwrap());
        receiver.receive(&sender.stored.changes[n..], layering);
        assert_ne!(shown.fields.get("name"), receiver.view().fields.get("name"));
        assert_eq!(receiver.views.0[&DOC].stale.len(), 1);
        assert!(Arc::ptr_eq(&receiver.views.0[&DOC].view, &shown));
        assert_eq!(receiver.follow(&before).as_ref(), Some(&*receiver.view()));
        addresses.push(address(&receiver.view()));
    }
    assert_eq!(addresses[..4], addresses[2..]);
}
