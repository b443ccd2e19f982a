//! Positions keep their order, stay short, and do not interleave.

use proptest::{prelude::*, sample::Index};

use super::Position;

const WRITERS: [&str; 3] = ["AAAAAAAAAAA", "BBBBBBBBBBB", "CCCCCCCCCCC"];

/// Inserts a position at an index, and checks that it and its text sort there.
fn insert(list: &mut Vec<Position>, at: usize, writer: &str) {
    let (left, right) = (at.checked_sub(1).map(|left| &list[left]), list.get(at));
    let new = Position::between(left, right, writer);
    let text = new.to_string();
    assert!(left.is_none_or(|left| *left < new && left.to_string() < text), "{left:?} {text}");
    assert!(right.is_none_or(|right| new < *right && text < right.to_string()), "{text} {right:?}");
    assert_eq!(Position::parse(&text).as_ref(), Some(&new));
    list.insert(at, new);
}

proptest! {
    #[test]
    fn concurrent_runs_at_one_place_do_not_interleave(
        history in prop::collection::vec((any::<Index>(), 0..3_usize, prop::bool::weighted(0.2)), 0..40),
        place in any::<Index>(),
        runs in prop::array::uniform3(prop::collection::vec(any::<Index>(), 1..8)),
    ) {
        let mut shared = Vec::new();
        for (at, writer, removes) in history {
            let len = shared.len();
            if removes && len > 0 {
                shared.remove(at.index(len));
            } else {
                insert(&mut shared, at.index(len + 1), WRITERS[writer]);
            }
        }
        let place = place.index(shared.len() + 1);
        let mut merged = Vec::new();
        for (writer, run) in WRITERS.into_iter().zip(&runs) {
            let mut list = shared.clone();
            for (done, at) in run.iter().enumerate() {
                insert(&mut list, place + at.index(done + 1), writer);
            }
            merged.extend(list.drain(place..place + run.len()).map(|position| (position, writer)));
        }
        merged.sort();
        prop_assert!(merged.is_sorted_by(|one, next| one.0 < next.0));
        merged.dedup_by_key(|(_, writer)| *writer);
        prop_assert_eq!(merged.len(), WRITERS.len());
    }
}

#[test]
fn positions_stay_short() {
    type Place = fn(usize) -> usize;
    let patterns: [(&str, Place, usize); 5] = [
        ("last", |len| len, 24),
        ("first", |_| 0, 24),
        ("second", |len| len.min(1), 48),
        ("last but one", |len| len.saturating_sub(1), 48),
        ("middle", |len| len / 2, 256),
    ];
    for (name, place, limit) in patterns {
        for writers in [1, 2, usize::MAX] {
            let mut list = Vec::new();
            for len in 0..1_000 {
                insert(&mut list, place(len), &format!("{:011}", len % writers));
            }
            let longest = list.iter().map(|position| position.to_string().len()).max().unwrap();
            assert!(longest <= limit, "{name}, {writers} writers: {longest} bytes");
        }
    }
}

#[test]
fn invalid_positions_are_not_parsed() {
    for text in ["", "V", "V.a", "V.a.", "V0.a.V", "V.a.V.", "V.a-b.V", "é.a.V"] {
        assert_eq!(Position::parse(text), None, "{text}");
    }
}
