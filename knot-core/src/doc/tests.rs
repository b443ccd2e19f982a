#![allow(unreachable_pub)]

use automerge::ActorId;
use proptest::strategy::Strategy as _;

use super::*;
use crate::{
    id::{Kind, ServerId},
    schema::{MergeRule, Schema, View},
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

const KIND: Kind = Kind::new("thing");

fn schema() -> Schema {
    Schema::new().with::<Thing>()
}

fn author() -> Author {
    Author::Server(ServerId(uuid::Uuid::nil()))
}

fn put(document: &mut Document, actor: u8, key: &str, value: Scalar) -> Option<Held> {
    let puts = BTreeMap::from([(key.to_owned(), value)]);
    document.edit(puts, author(), Timestamp(7), || [actor; 16]).unwrap()
}

fn text(text: &str) -> Scalar {
    Scalar::Text(text.to_owned())
}

/// Copies the changes that `to` is missing from `from`.
fn pull(to: &mut Document, from: &Document) {
    let changes = from.changes_since(&to.heads()).unwrap();
    let checked = changes.iter().map(|bytes| validate::change(bytes).unwrap()).collect();
    assert!(to.receive(checked).waiting.is_empty());
}

/// Returns all changes of a document, dependencies first.
fn changes(document: &Document) -> Vec<Bytes> {
    document.changes_since(&[]).unwrap()
}

fn stored(changes: Vec<Bytes>) -> Stored {
    let rows = (0..).zip(changes);
    let rows = rows.map(|(number, bytes)| StoredChange { layer: 0, number, bytes });
    Stored { changes: rows.collect(), ..Stored::default() }
}

fn load(changes: Vec<Bytes>) -> Document {
    let (document, damaged) = Document::load(&stored(changes), LayerPolicy::default());
    assert!(!damaged);
    document
}

fn view(document: &Document) -> View {
    document.view(KIND, &schema())
}

#[test]
fn a_write_resolves_a_conflict() {
    let (mut a, mut b) = (Document::default(), Document::default());
    put(&mut a, 1, "name", text("one"));
    put(&mut b, 2, "name", text("two"));
    pull(&mut a, &b);
    pull(&mut b, &a);
    assert_eq!(view(&a), view(&b));
    let conflict = view(&a).conflicts.remove("name").unwrap();
    assert_eq!(conflict.len(), 2);
    assert_eq!(conflict[0].value, view(&a).fields["name"]);
    assert!(
        conflict.iter().all(|value| value.author == Some(author()) && value.time == Timestamp(7))
    );
    let winner = conflict[0].value.clone();
    assert!(put(&mut a, 1, "name", winner).is_some());
    assert!(view(&a).conflicts.is_empty());
}

#[test]
fn a_write_that_resolves_a_conflict_survives_a_concurrent_write() {
    let (mut a, mut b) = (Document::default(), Document::default());
    put(&mut a, 1, "shares/x", Scalar::Bool(true));
    put(&mut b, 2, "shares/x", Scalar::Null);
    put(&mut b, 2, "shares/x", Scalar::Bool(true));
    put(&mut b, 2, "shares/x", Scalar::Null);
    pull(&mut a, &b);
    pull(&mut b, &a);
    assert!(put(&mut a, 1, "shares/x", Scalar::Null).is_some());
    assert!(put(&mut b, 2, "shares/x", Scalar::Bool(true)).is_some());
    pull(&mut a, &b);
    pull(&mut b, &a);
    assert_eq!(view(&a), view(&b));
    assert!(!view(&a).fields.contains_key("shares/x"));
}

#[test]
fn equal_concurrent_values_do_not_conflict() {
    let (mut a, mut b) = (Document::default(), Document::default());
    put(&mut a, 1, "name", text("same"));
    put(&mut b, 2, "name", text("same"));
    pull(&mut a, &b);
    assert!(view(&a).conflicts.is_empty());
}

#[test]
fn a_removal_beats_a_concurrent_value() {
    for removes_at_a in [true, false] {
        let mut a = Document::default();
        put(&mut a, 1, "shares/x", Scalar::Bool(true));
        let mut b = load(changes(&a));
        let (remover, relabeller) = if removes_at_a { (&mut a, &mut b) } else { (&mut b, &mut a) };
        put(remover, 3, "shares/x", Scalar::Null);
        put(relabeller, 4, "shares/x", text("label"));
        pull(&mut a, &b);
        assert!(!view(&a).fields.contains_key("shares/x"));
        assert!(view(&a).conflicts.is_empty());
    }
}

#[test]
fn the_largest_value_wins_if_declared() {
    let (mut a, mut b) = (Document::default(), Document::default());
    put(&mut a, 1, "count", Scalar::Int(9));
    put(&mut b, 2, "count", Scalar::Int(3));
    pull(&mut a, &b);
    assert_eq!(view(&a).fields["count"], Scalar::Int(9));
    assert_eq!(schema().rule(KIND, "count"), MergeRule::LargestWins);
}

#[test]
fn an_edit_without_effect_creates_no_change() {
    let mut a = Document::default();
    assert!(put(&mut a, 1, "name", Scalar::Null).is_none());
    assert!(put(&mut a, 1, "name", text("x")).is_some());
    let heads = a.heads();
    assert!(put(&mut a, 1, "name", text("x")).is_none());
    assert_eq!(a.heads(), heads);
}

#[test]
fn changes_can_arrive_in_any_order() {
    let mut a = Document::default();
    for n in 0..20 {
        put(&mut a, 1, "count", Scalar::Int(n));
    }
    let mut changes = changes(&a);
    changes.reverse();
    let mut b = Document::default();
    let mut waiting = Vec::new();
    for bytes in &changes {
        waiting.push(validate::change(bytes).unwrap());
        waiting = b.receive(waiting).waiting;
    }
    assert!(waiting.is_empty());
    assert_eq!((a.heads(), view(&a)), (b.heads(), view(&b)));
}

#[test]
fn the_change_with_the_lower_hash_wins_a_fork() {
    let (mut x, mut y) = (Document::default(), Document::default());
    put(&mut x, 1, "name", text("x"));
    put(&mut y, 1, "name", text("y"));
    put(&mut x, 1, "count", Scalar::Int(1));
    put(&mut y, 1, "count", Scalar::Int(2));
    pull(&mut x, &y);
    pull(&mut y, &x);
    assert_eq!(x.heads(), y.heads());
    assert_eq!(view(&x), view(&y));
    assert_eq!(x.unapplied(), 2);
    // Two processes use the same actor id, so neither writes with it again.
    let held = put(&mut x.clone(), 5, "name", text("next")).unwrap();
    assert_eq!(validate::change(&held.bytes).unwrap().change.actor_id(), &ActorId::from([5; 16]));
    // The loser is not applied after a restart either, but the next edit is.
    let mut loaded = load(changes(&y));
    assert_eq!(view(&loaded), view(&x));
    put(&mut loaded, 9, "name", text("settled"));
    assert_eq!(view(&loaded).fields["name"], text("settled"));
}

#[test]
fn a_sample_finds_differences_at_constant_cost() {
    let mut a = Document::default();
    for n in 0..1_000 {
        put(&mut a, 1, "count", Scalar::Int(n));
    }
    let mut b = load(changes(&a));
    for n in 0..10 {
        put(&mut a, 1, "name", text(&n.to_string()));
        put(&mut b, 2, "name", text(&n.to_string()));
    }
    let sample = b.sample();
    assert!(sample.len() < 16);
    let changes = a.changes_since(&sample).unwrap();
    assert!(changes.len() < 30, "{} changes for 10 that differ", changes.len());
}

#[test]
fn invalid_changes_are_rejected() {
    let mut a = Document::default();
    let held = put(&mut a, 1, "name", text("one")).unwrap();
    let good = held.bytes.to_vec();
    assert!(validate::change(&held.bytes).is_ok());
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(validate::change(&Bytes::from(bad)).is_err(), "byte {at}");
    }
    for bad in [vec![], good[..8].to_vec(), [good.clone(), good.clone()].concat(), chunk(&mut a)] {
        assert!(validate::change(&Bytes::from(bad)).is_err());
    }
    assert_eq!(
        validate::change(&Bytes::from(vec![0; MAX_CHANGE_AND_ONE])).unwrap_err(),
        validate::InvalidChange::TooLong(MAX_CHANGE_AND_ONE)
    );
}

/// Returns a document as automerge saves it.
fn chunk(document: &mut Document) -> Vec<u8> {
    document.layering.max_unchunked = 1;
    document.compact().chunks[0].bytes.to_vec()
}

const MAX_CHANGE_AND_ONE: usize = validate::MAX_CHANGE + 1;

#[test]
fn too_large_edits_are_rejected_at_their_origin() {
    let mut a = Document::default();
    let puts = BTreeMap::from([("name".to_owned(), text(&"x".repeat(MAX_EDIT)))]);
    let result = a.edit(puts, author(), Timestamp(0), || [1; 16]);
    assert!(matches!(result, Err(EditError::TooLarge { .. })));
    assert!(a.heads().is_empty());
    let puts = BTreeMap::from([("name".to_owned(), text(&"x".repeat(MAX_EDIT - 4)))]);
    assert!(a.edit(puts, author(), Timestamp(0), || [1; 16]).unwrap().is_some());
}

/// Returns changes that include unappliable ones: forks, gaps in sequence numbers, and writes that
/// overwrite missing operations.
fn unusual_changes() -> Vec<Bytes> {
    let mut changes = Vec::new();
    for actor in 1..4 {
        let mut document = Document::default();
        for n in 0..3 {
            put(&mut document, actor, "count", Scalar::Int(i64::from(actor) * n));
            put(&mut document, actor, "name", text(&n.to_string()));
        }
        changes.extend(self::changes(&document));
    }
    // Another document with actor 1, which forks it, and changes without their dependencies.
    let mut fork = Document::default();
    put(&mut fork, 1, "name", text("fork"));
    put(&mut fork, 1, "shares/x", Scalar::Bool(true));
    put(&mut fork, 1, "name", text("again"));
    changes.extend(self::changes(&fork));
    let drop_deps = |bytes: &Bytes| {
        let decoded = automerge::Change::from_bytes(bytes.to_vec()).unwrap().decode();
        let change = automerge::ExpandedChange { deps: Vec::new(), ..decoded };
        Bytes::copy_from_slice(automerge::Change::from(change).raw_bytes())
    };
    let without_deps: Vec<_> =
        [7, 8, 14, 18, 20].iter().map(|at| drop_deps(&changes[*at])).collect();
    changes.extend(without_deps);
    changes
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(200))]
    #[test]
    fn applied_changes_follow_from_held_changes_alone(
        order in proptest::prelude::Just((0..26_usize).collect::<Vec<_>>()).prop_shuffle(),
        size in 1..8_usize,
    ) {
        let changes = unusual_changes();
        proptest::prop_assert_eq!(changes.len(), order.len());
        let check = |order: &[usize], size: usize| {
            let mut document = Document::default();
            let mut waiting = Vec::new();
            for batch in order.chunks(size) {
                waiting.extend(batch.iter().map(|at| validate::change(&changes[*at]).unwrap()));
                waiting = document.receive(waiting).waiting;
            }
            let state = (document.heads(), view(&document));
            let again = load(self::changes(&document));
            assert_eq!((again.heads(), view(&again)), state, "after a restart");
            state
        };
        let straight: Vec<_> = (0..order.len()).collect();
        let (heads, state) = check(&order, size);
        let (other_heads, other) = check(&straight, 1);
        proptest::prop_assert_eq!(heads, other_heads);
        proptest::prop_assert_eq!(state, other);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(300))]
    /// A server acts on the change that a register shows, and replaces another server's change only
    /// if it holds it. Two such servers never undo each other: if each holds the other's last
    /// writer, both name the same one.
    #[test]
    fn servers_that_hold_each_others_last_writer_agree_on_it(
        steps in proptest::collection::vec((0..3_usize, 0..3_usize, 0..4_u8), 1..40),
    ) {
        let small = || Document::new(LayerPolicy { max_changes: 3, max_unchunked: 256 });
        let mut servers = [small(), small(), small()];
        for (at, from, what) in steps {
            if what == 0 {
                let from = servers[from].clone();
                pull(&mut servers[at], &from);
            } else {
                put(&mut servers[at], u8::try_from(at).unwrap() + 1, "k", text(&what.to_string()));
            }
            let named = servers.each_ref().map(|server| server.last_writer("k"));
            for (one, other) in [(0, 1), (0, 2), (1, 2)] {
                let holds = |server: usize, of: usize| {
                    named[of].is_some_and(|hash| servers[server].holds(&hash) == Ok(true))
                };
                if holds(one, other) && holds(other, one) {
                    proptest::prop_assert_eq!(named[one], named[other]);
                }
            }
        }
    }
}

/// Decodes an input of the fuzz target `change`: for each change, two bytes of length and a body.
fn decode_fuzz_input(input: &str) -> Vec<Bytes> {
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use sha2::{Digest as _, Sha256};
    let bytes = BASE64_STANDARD.decode(input).unwrap();
    let mut rest = bytes.as_slice();
    let mut changes = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk::<2>() {
        let (body, after) = after.split_at(usize::from(u16::from_le_bytes(*length)));
        let content = [&[1], body].concat();
        let sum = Sha256::digest(&content);
        changes.push([&[0x85, 0x6f, 0x4a, 0x83], &sum[..4], &content].concat().into());
        rest = after;
    }
    changes
}

#[test]
fn changes_with_more_than_root_scalars_are_rejected() {
    // Marks. automerge panics twice at once on these, which ends the process.
    let input = "YABfABABAQEBAAAAAAAAQgEHAQEBAQH7NBdzQUFBQUFBQUEwQUFBQUFBQUFBQUFBUQAGFQ00AUICVgNXCnACfgZt\
                 ZW1vcnkEbmFtZQICBwcHAQeAgIAEc2hlbGwCAJFvAAI=";
    let changes = decode_fuzz_input(input);
    let [change] = changes.as_slice() else { panic!("{changes:?}") };
    assert_eq!(validate::change(change).unwrap_err(), validate::InvalidChange::NotFlat);
}

#[test]
fn a_change_that_overwrites_another_key_is_held_but_not_applied() {
    // automerge lets `2ame` overwrite `name` if both changes are applied in one batch, but not if
    // they are applied one by one.
    let input = "jQCLAQHiKYwydXL6T4HR55u3GoRKb1rknwDNIiyuR4A1+XPVZhACAgICAgICAgICAgICAgICAQP75JWdoDQXc0FB\
                 QUFBQUFBQUFBQUFBQUE3QUFBQVEBEAEBAQEBAQEBAQEBAQEBAQEIFQY0AUICVgJXBXACcQJzAn8EMmFtZQF/AX9W\
                 cmlnaHR/AX8BfwJgAF8AEAEBAQEBAQEBAQEBAQEBAQEBAfvklZ2gNBdzQUFBQUFBQUFBQUFBQUFBQUFBQUFBUQAG\
                 FQ00AUICVgNXCnACfgZtZW1vcnkEbmFtZQICAX5UVoCAgIAEc2hlbGwCAA==";
    let changes: Vec<_> =
        decode_fuzz_input(input).iter().map(|bytes| validate::change(bytes).unwrap()).collect();
    let mut together = Document::default();
    assert_eq!(together.receive(changes.clone()).held.len(), 2);
    let mut one_by_one = Document::default();
    for change in changes.iter().rev() {
        one_by_one.receive(vec![change.clone()]);
    }
    one_by_one.receive(changes);
    assert_eq!((together.unapplied(), one_by_one.unapplied()), (1, 1));
    assert_eq!(together.heads(), one_by_one.heads());
    assert_eq!(view(&together), view(&one_by_one));
    assert!(view(&together).fields.contains_key("name"));
}

#[test]
fn a_change_that_repeats_an_operation_id_is_held_but_not_applied() {
    let mut author = Document::default();
    let first = put(&mut author, 7, "name", text("kept")).unwrap().bytes;
    let second = put(&mut author, 7, "other", text("odd")).unwrap().bytes;
    let decoded = automerge::Change::from_bytes(second.to_vec()).unwrap().decode();
    let odd = automerge::ExpandedChange { start_op: std::num::NonZeroU64::MIN, ..decoded };
    let odd = Bytes::copy_from_slice(automerge::Change::from(odd).raw_bytes());
    let changes = [first, odd].map(|bytes| validate::change(&bytes).unwrap());
    for batch in [1, 2] {
        let mut document = Document::default();
        for changes in changes.chunks(batch) {
            document.receive(changes.to_vec());
        }
        assert_eq!(document.unapplied(), 1);
        assert_eq!(view(&document).fields.keys().collect::<Vec<_>>(), ["name"]);
    }
}

proptest::proptest! {
    #[test]
    fn a_replay_gives_each_state_whatever_it_has_read_before(
        edits in proptest::collection::vec((0..2_u8, 0..3_usize, proptest::bool::ANY), 1..12),
        order in proptest::collection::vec(0..12_usize, 1..12),
    ) {
        let (mut servers, mut states) = ([(); 2].map(|()| Document::default()), Vec::new());
        for (n, (at, key, pulls)) in (0..).zip(edits) {
            let other = servers[usize::from(1 - at)].clone();
            let own = &mut servers[usize::from(at)];
            if pulls {
                pull(own, &other);
            }
            put(own, at, ["name", "count", "shares/a"][key], Scalar::Int(n));
            states.push((own.heads(), view(own)));
        }
        let [mut all, other] = servers;
        pull(&mut all, &other);
        let history = history::History::read(&stored(changes(&all)));
        let mut replay = history.replay();
        for (heads, expected) in order.into_iter().map(|n| &states[n % states.len()]) {
            assert_eq!(&replay.at(heads, KIND, &schema()).unwrap(), expected);
        }
    }
}

/// Returns a change with a gap before its sequence number, which automerge does not apply.
fn unappliable() -> Bytes {
    let mut other = Document::default();
    let held = put(&mut other, 7, "name", text("from nowhere")).unwrap();
    let decoded = automerge::Change::from_bytes(held.bytes.to_vec()).unwrap().decode();
    let gap = automerge::ExpandedChange { seq: 5, ..decoded };
    Bytes::copy_from_slice(automerge::Change::from(gap).raw_bytes())
}

#[test]
fn an_edit_next_to_an_unappliable_change_opens_the_next_layer() {
    let mut a = Document::default();
    put(&mut a, 1, "name", text("one"));
    a.receive(vec![validate::change(&unappliable()).unwrap()]);
    assert_eq!(a.unapplied(), 1);
    let held = put(&mut a, 1, "name", text("two")).unwrap();
    assert_eq!((held.layer, a.heads().len()), (1, 1));
    assert_eq!(put(&mut a, 1, "count", Scalar::Int(1)).unwrap().layer, 1);
    let mut b = Document::default();
    pull(&mut b, &a);
    assert_eq!(view(&a), view(&b));
    assert_eq!(view(&b).fields["name"], text("two"));
}

#[test]
fn changes_that_automerge_encodes_differently_are_stored_unchanged() {
    let input = "YABfAAEBARABAQEBAQEBAQEBAQEBAQH75JWdoDQXc0FBQUFBQUFBQUFBQUFBQUFBQUFBQVEAqAYVDTQBQgJWA1cKcAJ+\
                 Bm1lbW9yeQRuYW1lAgIBflRWgICAgARzaGVsbAIA";
    let changes = decode_fuzz_input(input);
    let mut document = Document::new(LayerPolicy { max_changes: 2, max_unchunked: 1 });
    let checked = changes.iter().map(|bytes| validate::change(bytes).unwrap()).collect();
    let held = document.receive(checked).held;
    let compaction = document.compact();
    let mut kept = stored(held.iter().map(|held| held.bytes.clone()).collect());
    for chunk in compaction.chunks {
        kept.changes.retain(|change| !chunk.replaces.contains(&change.number));
        kept.chunks.insert(chunk.layer, chunk.bytes);
    }
    let (loaded, damaged) = Document::load(&kept, LayerPolicy::default());
    assert_eq!((loaded.heads(), damaged), (document.heads(), false));
}

#[test]
fn a_late_change_loads_cold_layers() {
    let mut a = Document::new(LayerPolicy { max_changes: 3, max_unchunked: 1 });
    put(&mut a, 1, "name", text("first"));
    let mut late = load(changes(&a));
    let mut kept = Stored::default();
    let keep = |kept: &mut Stored, compaction: Compaction| {
        kept.chunks.extend(compaction.chunks.into_iter().map(|chunk| (chunk.layer, chunk.bytes)));
        if let Some((first, base)) = compaction.base {
            (kept.first, kept.base) = (first, Some(base));
        }
    };
    for n in 0..10 {
        put(&mut a, 1, "count", Scalar::Int(n));
        keep(&mut kept, a.compact());
    }
    assert!(kept.first >= 3 && a.layers.len() == 1, "{}", kept.first);
    let restarted = {
        let above = kept.chunks.range(kept.first..);
        let above = above.map(|(layer, bytes)| (*layer, bytes.clone())).collect();
        Document::load(&Stored { chunks: above, ..kept.clone() }, a.layering)
    };
    assert_eq!(
        (restarted.0.heads(), view(&restarted.0), restarted.1),
        (a.heads(), view(&a), false)
    );

    let held = put(&mut late, 2, "name", text("late")).unwrap();
    let late = validate::change(&held.bytes).unwrap();
    assert!(!a.can_receive(std::slice::from_ref(&late)));
    assert_eq!(a.changes_since(&[]), Err(LayersNotLoaded));
    let all_layers = Stored { base: None, ..kept };
    let (mut all_layers, damaged) = Document::load(&all_layers, a.layering);
    assert!(!damaged && all_layers.can_receive(std::slice::from_ref(&late)));
    assert_eq!(all_layers.receive(vec![late]).held.len(), 1);
    assert_eq!(view(&all_layers).fields["name"], text("late"));
    assert_eq!(view(&all_layers).fields["count"], Scalar::Int(9));
    assert_eq!(all_layers.heads().len(), 2);
}
