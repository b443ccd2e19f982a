//! Numbers with their nouns, for messages and pages.

use std::fmt::Display;

/// Formats a number with its noun, such as `1 space` or `3 spaces`.
pub fn counted<N: Display + From<u8> + PartialEq>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}
