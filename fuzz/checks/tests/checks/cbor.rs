//! Compares the two decoders of CBOR on valid values, on other spellings of them, and on damaged ones.

use knot_core::wire;
use knot_fuzz::targets::cbor::{Shape, check, seeds};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};
use serde_cbor::Value;

/// Writes a value in one of the ways that CBOR allows. `choices` decides on tags, widths, chunks and indefinite lengths.
fn spell(value: &Value, choices: &mut impl Iterator<Item = u8>, to: &mut Vec<u8>) {
    let choice = choices.next().unwrap_or_default();
    let is_indefinite = choice.is_multiple_of(8);
    let head = |major: u8, length: usize| match choice % 8 {
        0 => vec![major << 5 | 31],
        1 => [&[major << 5 | 27][..], &(length as u64).to_be_bytes()].concat(),
        _ if length < 24 => vec![major << 5 | length as u8],
        _ => [&[major << 5 | 25][..], &(length as u16).to_be_bytes()].concat(),
    };
    if choice >= 240 {
        to.extend([0xd8, choice]);
    }
    match value {
        Value::Array(items) => {
            to.extend(head(4, items.len()));
            items.iter().for_each(|item| spell(item, choices, to));
        }
        Value::Map(entries) => {
            to.extend(head(5, entries.len()));
            let items = entries.iter().flat_map(|(key, value)| [key, value]);
            items.for_each(|item| spell(item, choices, to));
        }
        Value::Text(text) if is_indefinite => {
            to.push(0x7f);
            // Chunks may end inside a character.
            for chunk in text.as_bytes().chunks(3) {
                to.push(0x60 | chunk.len() as u8);
                to.extend(chunk);
            }
        }
        scalar => return to.extend(wire::encode(scalar).unwrap()),
    }
    if is_indefinite {
        to.push(0xff);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    #[test]
    fn both_decoders_agree_on_other_spellings(seed in select(seeds()), choices in vec(any::<u8>(), 40)) {
        let mut spelled = Vec::new();
        spell(&serde_cbor::from_slice(&seed).unwrap(), &mut choices.into_iter(), &mut spelled);
        check(&spelled);
    }

    #[test]
    fn both_decoders_agree_on_damaged_values(
        mut bytes in select(seeds()),
        edits in vec((any::<Index>(), 0..3_usize, vec(any::<u8>(), 0..3)), 1..3),
    ) {
        for (at, removed, inserted) in edits {
            let at = at.index(bytes.len() + 1);
            bytes.splice(at..bytes.len().min(at + removed), inserted);
        }
        check(&bytes);
    }
}

#[test]
fn both_decoders_agree_on_each_beginning() {
    for [first, second] in (0..=u16::MAX).step_by(3).map(u16::to_be_bytes) {
        check(&[first]);
        check(&[first, second]);
        check(&[first, second, 1]);
    }
}

#[test]
fn both_decoders_have_the_same_limit_for_nesting() {
    for (opening, end) in
        [(&b"\x81"[..], &b"\0"[..]), (b"\xc1", b"\0"), (b"\xa1\x68Optional", b"\xf6")]
    {
        for depth in [126, 127, 128, 129, 100_000] {
            check(&[&opening.repeat(depth), end].concat());
        }
    }
    let nested = |depth| [&b"\xa1\x68Optional".repeat(depth), &b"\xf6"[..]].concat();
    assert!(wire::decode::<Shape>(&nested(127)).is_ok());
    assert!(wire::decode::<Shape>(&nested(128)).is_err());
}
