//! The words that users type into search fields.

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
        // Most texts are names, which need no copy.
        let contains = |text: &str, word: &str| match text.contains(char::is_uppercase) {
            true => text.to_lowercase().contains(word),
            false => text.contains(word),
        };
        self.0.iter().all(|word| texts.iter().any(|text| contains(text, word)))
    }
}
