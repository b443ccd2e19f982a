//! The error of all grammars.

use crate::lookalike;

/// Maximum number of characters that a message quotes.
const MAX_QUOTED: usize = 80;

/// Input that cannot be read. The message says why, and what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub(crate) String);

impl Invalid {
    /// Returns the error for a value that is not secret. `what` is its kind, such as `size`.
    pub(crate) fn value(what: &str, text: &str, why: &str) -> Self {
        let quoted: String = text.chars().filter(|c| !c.is_control()).take(MAX_QUOTED).collect();
        Self(lookalike::explain(&format!("invalid {what} `{quoted}`: {why}"), text))
    }
}
