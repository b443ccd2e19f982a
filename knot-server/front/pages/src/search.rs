//! The words that users type into search fields.

use knot_server_state::table::has_words;

/// Further words are ignored, since each is compared with every item.
const MAX_WORDS: usize = 8;

/// The words of a search, in lower case.
pub(crate) struct Search(Vec<String>);

impl Search {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.split_whitespace().take(MAX_WORDS).map(str::to_lowercase).collect())
    }

    /// Returns the words, in lower case.
    pub(super) fn words(&self) -> &[String] {
        &self.0
    }

    /// Returns whether each word occurs in one of the texts.
    pub(crate) fn finds(&self, texts: &[&str]) -> bool {
        has_words(texts, &self.0)
    }
}
