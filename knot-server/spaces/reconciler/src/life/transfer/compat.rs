//! Releases up to 0.2 tell the target of a move by a phrase that a tree has disappeared.

const START_FIRST: &str = ": start the space first, which restores missing files";

/// Returns the text from which a release learns of a missing tree.
pub(super) fn missing_as_text(problem: &str) -> String {
    format!("{problem}{START_FIRST}")
}

/// Returns the problem, if the text from a release is about a missing tree.
pub(super) fn missing_in(text: &str) -> Option<&str> {
    text.strip_suffix(START_FIRST)
}
