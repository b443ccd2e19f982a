//! Tests of the grammars: each prints a value, varies its spelling, parses it, and compares.

#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test fails by panicking")]

mod addresses;
mod keys;
mod outbound;
mod quantities;
mod repositories;
mod texts;

use proptest::prelude::*;

/// Changes the case of some letters, and adds white space around the text.
#[derive(Clone, Debug)]
struct Spelling {
    upper: u64,
    before: &'static str,
    after: &'static str,
}

impl Spelling {
    fn of(&self, text: &str) -> String {
        let vary = |(at, letter): (usize, char)| match (self.upper >> (at % 64)) & 1 {
            1 => letter.to_ascii_uppercase(),
            _ => letter,
        };
        let varied: String = text.chars().enumerate().map(vary).collect();
        format!("{}{varied}{}", self.before, self.after)
    }
}

fn spelling() -> impl Strategy<Value = Spelling> {
    let space = || one_of(&["", "", " ", "\t", "\r\n", "\u{a0}"]);
    (any::<u64>(), space(), space()).prop_map(|(upper, before, after)| Spelling {
        upper,
        before,
        after,
    })
}

fn one_of(texts: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    prop::sample::select(texts)
}

/// Asserts that input is refused, and that the message contains the cause.
#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl std::error::Error>, cause: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(cause), "no `{cause}` in: {message}");
}
