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

    /// Returns the signature of the words.
    pub(super) fn signature(&self) -> Signature {
        Signature::of(&self.0)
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

/// A Bloom filter of the pairs of adjacent ASCII characters in some texts, in lower case.
#[derive(Clone, Copy)]
pub(super) struct Signature(u128);

impl Signature {
    pub(super) fn of(texts: &[impl AsRef<str>]) -> Self {
        let mut bits = 0;
        for text in texts.iter().map(|text| text.as_ref().to_lowercase()) {
            for [a, b] in text.as_bytes().array_windows().filter(|pair| pair.is_ascii()) {
                bits |= 1 << ((u32::from(*a) * 37 + u32::from(*b)) % u128::BITS);
            }
        }
        Self(bits)
    }

    /// Returns `false` only if the search with the signature `wanted` does not find these texts.
    pub(super) fn may_have(self, wanted: Self) -> bool {
        self.0 & wanted.0 == wanted.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_signature_rules_out_a_similar_name() {
        assert!(!Signature::of(&["space-21"]).may_have(Search::new("space-12").signature()));
    }

    proptest! {
        #[test]
        fn a_signature_rules_out_nothing_that_a_search_finds(
            texts in ["[abABİΣ-]{0,12}", "[abAB]{0,12}"],
            words in "[abABİσ -]{0,4}",
        ) {
            let (texts, search) = (texts.each_ref().map(String::as_str), Search::new(&words));
            prop_assert!(!search.finds(&texts) || Signature::of(&texts).may_have(search.signature()));
        }
    }
}
