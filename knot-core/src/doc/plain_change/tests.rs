//! Compares documents that read plain changes directly with documents that use automerge for
//! everything.

#![allow(unreachable_pub)]

use std::num::NonZeroU64;

use automerge::{
    ActorId, Automerge, Change, ExpandedChange, ROOT, ReadDoc as _, ScalarValue,
    legacy::{Key, ObjectId, Op, OpId, OpType, SortedVec},
};
use bytes::Bytes;
use proptest::prelude::*;

use crate::{
    clock::Timestamp,
    doc::{
        Document, LayerPolicy, LayersNotLoaded, Stored, StoredChange,
        layer::Layer,
        scalar::from_automerge,
        validate::{self, ValidChange},
    },
    id::{Author, ChangeHash, Kind, ServerId},
    schema::{Scalar, Schema},
};

crate::entity! {
    /// A type for these tests.
    pub struct Thing("thing", 1) {
        /// A register.
        name: Field<String>,
        /// A set where a removal wins.
        shares: Set<String> [RemovalWins],
        /// A number where the largest wins.
        count: Field<u64> [LargestWins],
    }
}

const AUTHOR: Author = Author::Server(ServerId(uuid::Uuid::nil()));

/// Returns an empty document that uses automerge for this layer from the start.
fn with_automerge(layer: u32) -> Document {
    let mut document = Document::default();
    document.layers.insert(layer, Layer::default());
    materialize(&mut document);
    document
}

fn materialize(document: &mut Document) {
    for layer in document.layers.values_mut().filter(|layer| layer.is_plain()) {
        layer.use_automerge();
        layer.apply_held();
    }
}

/// Everything that callers can observe of a document.
#[derive(Debug, PartialEq)]
struct Snapshot {
    heads: Vec<ChangeHash>,
    view: crate::schema::View,
    changes: Result<Vec<Bytes>, LayersNotLoaded>,
    sample: Vec<ChangeHash>,
    history: Vec<ChangeSummary>,
}

/// A change's hash, its dependencies, whether it is applied, its author and its time.
type ChangeSummary = (ChangeHash, Vec<ChangeHash>, bool, Option<Author>, Timestamp);

fn snapshot(document: &Document) -> Snapshot {
    let schema = Schema::new().with::<Thing>();
    let nodes = document.layers.values().flat_map(|layer| layer.nodes());
    let history = nodes.map(|node| {
        let (author, time) = node.written();
        (node.hash, node.parents.to_vec(), node.applied, author, time)
    });
    let view = document.view(Kind::new("thing"), &schema);
    let keys = ["", "name", "count", "shares/a", "shares/b", "other"];
    let again = document.refreshed(Kind::new("thing"), &schema, Default::default(), keys);
    assert_eq!(again, view, "the view updated key by key");
    Snapshot {
        heads: document.heads(),
        view,
        changes: document.changes_since(&[]),
        sample: document.sample(),
        history: history.collect(),
    }
}

fn puts() -> impl Strategy<Value = Vec<(String, ScalarValue, bool, bool)>> {
    let key = prop::sample::select(vec!["name", "count", "shares/a", "shares/b", "other", ""]);
    let ours = prop_oneof![
        Just(ScalarValue::Null),
        any::<bool>().prop_map(ScalarValue::Boolean),
        any::<i64>().prop_map(ScalarValue::Int),
        ".{0,40}".prop_map(|text| ScalarValue::Str(text.as_str().into())),
    ];
    let value = prop_oneof![
        12 => ours,
        1 => Just(ScalarValue::F64(1.5)),
        1 => Just(ScalarValue::Uint(7)),
        1 => Just(ScalarValue::Bytes(vec![1, 2])),
    ];
    // A few are deletions, or overwrite missing operations.
    let put = (key, value, prop::bool::weighted(0.03), prop::bool::weighted(0.03));
    let put = put.prop_map(|(key, value, deletes, over)| (key.to_owned(), value, deletes, over));
    prop_oneof![
        3 => prop::collection::vec(put.clone(), 1..6).prop_map(|mut puts| {
            puts.sort_by(|a, b| a.0.cmp(&b.0));
            puts.dedup_by(|a, b| a.0 == b.0);
            puts.retain(|put| !put.0.is_empty() || keeps_empty_key(&put.1));
            puts
        }),
        1 => prop::collection::vec(put, 0..6),
    ]
}

/// Selects a few changes that keep an empty key.
fn keeps_empty_key(value: &ScalarValue) -> bool {
    matches!(value, ScalarValue::Boolean(true))
}

fn mostly<T: Clone + std::fmt::Debug + 'static>(
    usual: T,
    odd: impl Strategy<Value = T> + 'static,
) -> impl Strategy<Value = T> {
    prop_oneof![9 => Just(usual), 1 => odd]
}

prop_compose! {
    /// First changes of a layer. Most are like knot's own, and the others are unusual in some way.
    fn first()(
        puts in puts(),
        actor in mostly(vec![1; 16], prop::collection::vec(any::<u8>(), 0..20)),
        seq in mostly(1, 0..4_u64),
        start in mostly(1, 1..9_u64),
        time in any::<i64>(),
        message in prop::sample::select(vec![
            Some(AUTHOR.to_message()), Some(format!("{} 1", AUTHOR.to_message())),
            Some("hello".to_owned()), None,
        ]),
        extra in mostly(Vec::new(), prop::collection::vec(any::<u8>(), 1..9)),
    ) -> Option<ValidChange> {
        let actor_id = ActorId::from(actor);
        let op = |(key, value, deletes, over): (String, ScalarValue, bool, bool)| Op {
            action: if deletes { OpType::Delete } else { OpType::Put(value) },
            obj: ObjectId::Root,
            key: Key::Map(key.as_str().into()),
            pred: if over { vec![OpId::new(1, &actor_id)].into() } else { SortedVec::new() },
            insert: false,
        };
        let change = ExpandedChange {
            operations: puts.into_iter().map(op).collect(),
            actor_id: actor_id.clone(),
            author: None,
            hash: None,
            seq,
            start_op: NonZeroU64::new(start).unwrap(),
            time,
            message,
            deps: Vec::new(),
            extra_bytes: extra,
        };
        let bytes = Bytes::copy_from_slice(Change::from(change).raw_bytes());
        validate::change(&bytes).ok()
    }
}

/// A step after the first change.
#[derive(Clone, Debug)]
enum Step {
    /// An edit of this document.
    Edit(Vec<(&'static str, Option<i64>)>),
    /// A change by another server that held the same changes.
    Later(&'static str, i64),
    /// Another first change, concurrent to the first one.
    Concurrent(Box<Option<ValidChange>>),
    /// Compaction.
    Compact,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || prop::sample::select(vec!["name", "count", "shares/a", "shares/b"]);
    let edit = prop::collection::vec((key(), any::<Option<i64>>()), 1..3);
    prop_oneof![
        edit.prop_map(Step::Edit),
        (key(), any::<i64>()).prop_map(|(key, value)| Step::Later(key, value)),
        first().prop_map(|change| Step::Concurrent(Box::new(change))),
        Just(Step::Compact),
    ]
}

fn edit(document: &mut Document, puts: &[(&str, Option<i64>)], actor: u8) -> Option<Bytes> {
    let scalar = |value: Option<i64>| value.map_or(Scalar::Null, Scalar::Int);
    let puts = puts.iter().map(|(key, value)| ((*key).to_owned(), scalar(*value))).collect();
    Some(document.edit(puts, AUTHOR, Timestamp(9), || [actor; 16]).unwrap()?.bytes)
}

/// Applies a step to a document and returns the changes that result, or those in its new chunks.
fn run_step(document: &mut Document, step: &Step) -> Vec<Bytes> {
    match step {
        Step::Edit(puts) => edit(document, puts, 5).into_iter().collect(),
        Step::Later(key, value) => {
            let mut other = document.clone();
            let made = edit(&mut other, &[(key, Some(*value))], 6);
            let made: Vec<_> = made.iter().map(|bytes| validate::change(bytes).unwrap()).collect();
            document.receive(made).held.into_iter().map(|held| held.bytes).collect()
        }
        Step::Concurrent(change) => {
            let changes: Vec<_> = (**change).clone().into_iter().collect();
            if !document.can_receive(&changes) {
                return Vec::new();
            }
            let held = document.receive(changes).held;
            held.into_iter().map(|held| held.bytes).collect()
        }
        Step::Compact => {
            document.layering.max_unchunked = 1;
            let chunks = document.compact().chunks;
            // The order in a chunk depends on how automerge got the changes.
            let saved = chunks.iter().map(|chunk| Automerge::load(&chunk.bytes).unwrap());
            let changes = saved.flat_map(|saved| saved.get_changes(&[]));
            let mut changes = Vec::from_iter(changes.map(|one| one.raw_bytes().to_vec().into()));
            changes.sort();
            changes
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]
    #[test]
    fn plain_changes_are_read_as_automerge_reads_them(
        change in first(),
        steps in prop::collection::vec(step(), 0..4),
    ) {
        let Some(change) = change else { return Ok(()) };
        let (mut plain, mut reference) = (Document::default(), with_automerge(change.layer));
        plain.receive(vec![change.clone()]);
        reference.receive(vec![change.clone()]);
        let without_automerge = plain.layers.values().any(Layer::is_plain);
        prop_assert!(!without_automerge || reference.unapplied() == 0, "automerge accepts it");
        prop_assert_eq!(snapshot(&plain), snapshot(&reference));
        for step in steps {
            let (made, expected) = (run_step(&mut plain, &step), run_step(&mut reference, &step));
            prop_assert_eq!(made, expected);
            materialize(&mut reference);
            prop_assert_eq!(snapshot(&plain), snapshot(&reference));
        }
    }

    #[test]
    fn first_edits_are_encoded_as_automerge_encodes_them(
        puts in prop::collection::btree_map("[a-c/]{1,3}", ".{0,200}", 1..20),
        time in any::<i64>(),
    ) {
        let made = |mut document: Document| {
            let puts = puts.iter().map(|(key, value)| (key.clone(), Scalar::Text(value.clone())));
            let held = document.edit(puts.collect(), AUTHOR, Timestamp(time), || [1; 16]).unwrap();
            (held.map(|held| held.bytes), heads_and_view(&document))
        };
        prop_assert_eq!(made(Document::default()), made(with_automerge(0)));
    }
}

fn heads_and_view(document: &Document) -> (Vec<ChangeHash>, crate::schema::View) {
    let schema = Schema::new().with::<Thing>();
    (document.heads(), document.view(Kind::new("thing"), &schema))
}

/// A way in which a change differs from those that automerge writes.
#[derive(Clone, Copy, Debug)]
enum Oddity {
    Seq(u64),
    Counter(u64),
    Actor(u8),
    NoDependencies,
    NoOverwrites,
    OverwritesTwice,
    OverwritesNeighbour,
    OnlyDeletes,
    RepeatsOperations,
}

impl Oddity {
    fn any() -> impl Strategy<Value = Self> {
        use Oddity::*;
        let fixed = [NoDependencies, NoOverwrites, OverwritesTwice, OverwritesNeighbour];
        prop_oneof![
            1 => (1..5_u64).prop_map(Seq),
            1 => (1..9_u64).prop_map(Counter),
            1 => (1..4_u8).prop_map(Actor),
            4 => prop::sample::select([&fixed[..], &[OnlyDeletes, RepeatsOperations]].concat()),
        ]
    }

    fn apply(self, bytes: &Bytes) -> Bytes {
        let mut change = Change::from_bytes(bytes.to_vec()).unwrap().decode();
        let overwritten: Vec<_> = change.operations[0].pred.iter().cloned().collect();
        match self {
            Self::Seq(seq) => change.seq = seq,
            Self::Counter(first) => change.start_op = NonZeroU64::new(first).unwrap(),
            Self::Actor(actor) => change.actor_id = [actor; 16].into(),
            Self::NoDependencies => change.deps.clear(),
            Self::NoOverwrites => change.operations[0].pred = SortedVec::new(),
            Self::OverwritesTwice => {
                change.operations[0].pred = [&overwritten[..], &overwritten].concat().into();
            }
            Self::OverwritesNeighbour => {
                let before = |id: &OpId| OpId::new(id.0 - 1, &id.1);
                change.operations[0].pred = overwritten.iter().map(before).collect();
            }
            Self::OnlyDeletes => change.operations[0].action = OpType::Delete,
            Self::RepeatsOperations => change.operations.extend(change.operations.clone()),
        }
        Bytes::copy_from_slice(Change::from(change).raw_bytes())
    }
}

/// A step of one of several servers.
#[derive(Clone, Debug)]
enum Turn {
    Edit(Vec<(&'static str, Option<i64>)>),
    /// Receives an odd form of an edit from another program.
    Odd(&'static str, Oddity),
    Pull(usize),
}

fn turn() -> impl Strategy<Value = Turn> {
    let key = || prop::sample::select(vec!["name", "count", "shares/a"]);
    let puts = prop::collection::vec((key(), prop::option::of(0..3_i64)), 1..3);
    prop_oneof![
        12 => puts.prop_map(Turn::Edit),
        1 => (key(), Oddity::any()).prop_map(|(key, oddity)| Turn::Odd(key, oddity)),
        8 => (0..3_usize).prop_map(Turn::Pull),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    /// Each server exists twice: as it is, and with automerge for everything, like earlier releases.
    #[test]
    fn concurrent_plain_changes_are_read_and_written_as_by_automerge(
        turns in prop::collection::vec((0..3_usize, turn()), 1..30),
        max_changes in prop_oneof![Just(2_000), 3..8_usize],
    ) {
        let mut servers = [(); 3].map(|()| [Document::default(), with_automerge(0)]);
        servers.iter_mut().flatten().for_each(|one| one.layering.max_changes = max_changes);
        let mut is_odd = false;
        for (at, turn) in turns {
            let actor = u8::try_from(at).unwrap() + 1;
            let received = match turn {
                Turn::Edit(puts) => {
                    let [made, expected] = servers[at].each_mut().map(|one| edit(one, &puts, actor));
                    prop_assert_eq!(made, expected);
                    Vec::new()
                }
                Turn::Odd(key, oddity) => {
                    is_odd = true;
                    let mut other = load(servers[at][0].changes_since(&[]).unwrap());
                    let usual = edit(&mut other, &[(key, Some(7))], 9);
                    usual.iter().map(|bytes| oddity.apply(bytes)).collect()
                }
                Turn::Pull(from) => servers[from][0].changes_since(&[]).unwrap(),
            };
            for document in &mut servers[at] {
                document.receive(received.iter().flat_map(validate::change).collect());
            }
            let [plain, reference] = &mut servers[at];
            materialize(reference);
            prop_assert_eq!(snapshot(plain), snapshot(reference));
            prop_assert!(is_odd || plain.layers.values().all(Layer::is_plain));
        }
        let layers = servers.iter().flat_map(|[plain, _]| plain.layers.values());
        layers.filter(|layer| layer.is_plain()).for_each(compare_with_automerge);
    }
}

/// Checks that automerge loads the changes of a layer, and finds the same heads and values.
fn compare_with_automerge(layer: &Layer) {
    let bytes: Vec<u8> = layer.nodes().iter().flat_map(|node| node.bytes()).collect();
    let stock = Automerge::load(&bytes).unwrap();
    assert!(stock.get_heads().iter().map(|head| ChangeHash(head.0)).eq(layer.heads().clone()));
    assert_eq!(stock.keys(ROOT).collect::<Vec<_>>(), layer.keys());
    for key in layer.keys() {
        let theirs = stock.get_all(ROOT, &key).unwrap();
        let theirs: Vec<_> = theirs.iter().filter_map(|(value, _)| from_automerge(value)).collect();
        let ours: Vec<_> = layer.values(&key).into_iter().map(|(value, _)| value).collect();
        assert_eq!(ours, theirs, "{key}");
    }
}

fn load(changes: Vec<Bytes>) -> Document {
    let row = |(number, bytes)| StoredChange {
        layer: validate::change(&bytes).unwrap().layer,
        number,
        bytes,
    };
    let changes = (0..).zip(changes).map(row).collect();
    let stored = Stored { changes, ..Stored::default() };
    Document::load(&stored, LayerPolicy::default()).0
}

#[test]
fn a_layer_stays_plain_through_chunks_and_restarts() {
    let layering = LayerPolicy { max_changes: 100, max_unchunked: 2 };
    let mut document = Document::new(layering);
    for n in 1..=6 {
        edit(&mut document, &[("count", Some(i64::from(n)))], n);
        let Some(chunk) = document.compact().chunks.pop() else { continue };
        let stored = Stored { chunks: [(0, chunk.bytes)].into(), ..Stored::default() };
        let (loaded, damaged) = Document::load(&stored, layering);
        assert!(!damaged && loaded.layers[&0].is_plain());
        assert_eq!(snapshot(&loaded), snapshot(&document));
        document = loaded;
    }
    assert!(!document.layers[&0].has_rows());
    assert_eq!(heads_and_view(&document).1.fields["count"], Scalar::Int(6));
}
