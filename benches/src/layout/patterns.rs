//! Finds few, short patterns that match the wanted functions of a program and little else. They
//! depend on the length of each crate's hash, but not on its value.

use std::{collections::BTreeSet, ops::RangeInclusive};

/// A pattern may match other code of this fraction of the wanted code's size, plus [`SLACK`] bytes.
const OTHER_DIVISOR: u64 = 3;
const SLACK: u64 = 256;
/// The length after which names are cut. Longer ones spell out towers of generic types.
const MAX_LEN: usize = 320;

pub(super) struct Function {
    stable_name: String,
    size: u64,
    is_wanted: bool,
}

impl Function {
    pub(super) fn new(symbol: &str, size: u64, is_wanted: bool) -> Self {
        Self { stable_name: stable_name(symbol), size, is_wanted }
    }
}

/// Patterns, and the size of the code that they match.
#[derive(Default)]
pub(super) struct Cover {
    /// The beginnings of names, in which `?` stands for any character.
    pub(super) patterns: BTreeSet<String>,
    pub(super) wanted: u64,
    pub(super) other: u64,
}

impl Cover {
    /// Returns whether a pattern was made for a group of functions with this one.
    pub(super) fn includes(&self, symbol: &str) -> bool {
        let name = stable_name(symbol);
        let mut beginnings = (1..=name.len()).filter_map(|len| name.get(..len));
        beginnings.any(|beginning| self.patterns.contains(beginning))
    }

    /// Adds patterns for sorted functions whose names agree in the first `len` bytes.
    fn add(&mut self, functions: &[Function], len: usize) {
        let Some(first) = functions.first().filter(|_| functions.iter().any(|one| one.is_wanted))
        else {
            return;
        };
        let size = |is_wanted| -> u64 {
            functions.iter().filter(|one| one.is_wanted == is_wanted).map(|one| one.size).sum()
        };
        let (wanted, other) = (size(true), size(false));
        let beginning = first.stable_name.get(..len);
        match beginning {
            Some(_) if other > wanted / OTHER_DIVISOR + SLACK => {
                let next = |one: &Function| one.stable_name.as_bytes().get(len).copied();
                for group in functions.chunk_by(|a, b| next(a) == next(b)) {
                    self.add(group, len + 1);
                }
            }
            // Without a beginning of this length, the names are equal.
            _ => {
                self.patterns.insert(beginning.unwrap_or(&first.stable_name).to_owned());
                self.wanted += wanted;
                self.other += other;
            }
        }
    }
}

pub(super) fn cover(mut functions: Vec<Function>) -> Cover {
    functions.sort_by(|a, b| a.stable_name.cmp(&b.stable_name));
    let mut cover = Cover::default();
    cover.add(&functions, 0);
    cover
}

/// Replaces the parts of a symbol that differ between builds by `?`: the hashes of crates, and the
/// references to earlier positions. Leaves out LLVM's suffixes. A `*` would also skip other parts.
fn stable_name(symbol: &str) -> String {
    let mut rest = symbol.split('.').next().unwrap_or_default();
    let mut name = String::new();
    while let Some(first) = rest.chars().next().filter(|_| name.len() < MAX_LEN) {
        let number = |tag: &'static str, digits: RangeInclusive<usize>| {
            let after = rest.strip_prefix(tag)?;
            let len = after.bytes().take_while(u8::is_ascii_alphanumeric).count();
            let after = after.get(len..).filter(|after| after.starts_with('_'))?;
            digits.contains(&len).then_some((tag, len, after))
        };
        if let Some((tag, len, after)) = number("Cs", 8..=11).or_else(|| number("B", 0..=3)) {
            name.extend([tag, &"?".repeat(len)]);
            rest = after;
        } else {
            name.push(first);
            rest = rest.strip_prefix(first).unwrap_or_default();
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_depends_on_no_hash_or_position() {
        for symbol in [
            "_RNvMNtCs1aB2cD3eF4g_9knot_core7replicaNtB2_7Replica3get",
            "_RNvMNtCsZ9y8X7w6V5u_9knot_core7replicaNtB1_7Replica3get.llvm.1234",
        ] {
            assert_eq!(
                stable_name(symbol),
                "_RNvMNtCs???????????_9knot_core7replicaNtB?_7Replica3get"
            );
        }
    }

    #[test]
    fn patterns_match_all_wanted_functions_and_no_large_other_one() {
        let functions = [
            ("_RNvCs1aB2cD3eF4g_5tokio4park", 4_000, true),
            ("_RNvCs1aB2cD3eF4g_5tokio4poll", 4_000, true),
            ("_RNvCs1aB2cD3eF4g_5tokio5pause", 100, false),
            ("_RNvCs5hI6jK7lM8n_4knot4edit", 1_000, true),
            ("_RNvCs5hI6jK7lM8n_4knot7restore", 90_000, false),
            ("sqlite3_step", 500, true),
            ("sqlite3_backup_step", 9_000, false),
        ];
        let cover = cover(functions.map(|(name, size, is)| Function::new(name, size, is)).into());
        assert_eq!(
            Vec::from_iter(&cover.patterns),
            ["_RNvCs???????????_4knot4", "_RNvCs???????????_5", "sqlite3_s"]
        );
        assert_eq!((cover.wanted, cover.other), (9_500, 100));
        for (name, size, is_wanted) in functions {
            assert_eq!(cover.includes(name), is_wanted || size == 100, "{name}");
        }
    }
}
