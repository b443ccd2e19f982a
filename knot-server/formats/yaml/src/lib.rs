//! Reads the YAML of templates and Compose files, and explains its errors.
//!
//! The crate knows what is wrong in any YAML file: broken syntax, repeated keys, and characters that
//! only look right. The meaning of values and tags is left to the reader of each format.

#![forbid(unsafe_code)]

mod keys;
mod syntax;

use knot_input::lookalike;
pub use serde_saphyr::granit_parser::{Event, ScalarStyle, Span, Tag};

pub use self::syntax::{MAX_COMMENTS, Position, events, position};

/// Returns the first syntax error of a file, or else its first repeated key.
pub fn problem(text: &str) -> Option<Problem> {
    let (position, why) = syntax::error(text).or_else(|| keys::repeated(text))?;
    Some(Problem::at(text, position, &why))
}

/// A mistake in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The place to correct.
    pub position: Position,
    /// The cause and the remedy.
    pub why: String,
}

impl Problem {
    /// Returns the problem for an error at a position. It names characters there that only look right.
    pub fn at(text: &str, position: Position, why: &str) -> Self {
        if let Some((position, found)) = syntax::lookalike_near(text, position.0) {
            return Self { position, why: format!("this line has {found}") };
        }
        let found = syntax::line(text, position.0).and_then(lookalike::in_line);
        let found = found.filter(|found| !why.contains(found));
        let more = found.map(|found| format!("; this line has {found}")).unwrap_or_default();
        Self { position, why: format!("{why}{more}") }
    }

    /// Returns the problem for an invalid value. If the value has several lines, it blames the second.
    pub fn of_value(text: &str, start: Position, why: &str) -> Self {
        match syntax::continuation(text, start) {
            Some(position) => {
                let line = start.0;
                let why = format!("this indented line continues the value in line {line}: {why}");
                Self::at(text, position, &why)
            }
            None => Self::at(text, start, why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::problem;

    #[test]
    fn a_problem_has_its_line_and_its_cause() {
        for (text, line, cause) in [
            ("a: 1\nb: 2\n'a': 3", 3, "duplicate key `a`: line 1 has it too"),
            ("a:\n  - {b: 1, c: [b, b],\n     b: 2}", 3, "duplicate key `b`: line 2 has it too"),
            ("a: 1\na: 2\nb: [c\nd: e", 3, "this bracket is not closed"),
            ("a:\n  b:\u{a0}c\n  d: e", 2, "a no-break space (U+00A0)"),
            ("a:\n\tb: c", 2, "indent with spaces"),
        ] {
            let found = problem(text).unwrap();
            assert!(found.position.0 == line && found.why.contains(cause), "{text}: {found:?}");
        }
    }

    #[test]
    fn each_map_has_its_own_keys() {
        for text in ["a: {a: a, b: a}\nb: [a, a]", "a: 1\n---\na: 2", "a: &x {b: 1}\nc: *x\nb: 2"] {
            assert_eq!(problem(text), None, "{text}");
        }
    }
}
