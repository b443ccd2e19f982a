//! An index for text searches, by the runs of three characters in each text.

use std::collections::HashMap;

/// A trigram in more items than this says too little to be worth its memory.
const MAX_ITEMS: usize = 512;

/// Three adjacent ASCII characters, in lower case.
pub(crate) type Trigram = [u8; 3];

/// Returns the trigrams of some texts, each once.
pub(crate) fn of(texts: &[impl AsRef<str>]) -> Vec<Trigram> {
    let mut all = Vec::new();
    for text in texts.iter().map(|text| text.as_ref().to_lowercase()) {
        all.extend(text.as_bytes().array_windows().filter(|run| run.is_ascii()));
    }
    all.sort_unstable();
    all.dedup();
    all
}

/// The keys of the items with each trigram; `None` once it was in too many.
pub(crate) struct Trigrams<K>(HashMap<Trigram, Option<Vec<K>>>);

impl<K> Default for Trigrams<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Clone + PartialEq> Trigrams<K> {
    /// Adds an item that the index does not have.
    pub(crate) fn insert(&mut self, key: &K, texts: &[&str]) {
        for trigram in of(texts) {
            match self.0.entry(trigram).or_insert_with(|| Some(Vec::new())) {
                Some(keys) if keys.len() < MAX_ITEMS => keys.push(key.clone()),
                common => *common = None,
            }
        }
    }

    /// Removes an item that was inserted with these texts.
    pub(crate) fn remove(&mut self, key: &K, texts: &[&str]) {
        for trigram in of(texts) {
            let Some(Some(keys)) = self.0.get_mut(&trigram) else { continue };
            keys.retain(|other| other != key);
            if keys.is_empty() {
                self.0.remove(&trigram);
            }
        }
    }

    /// Returns a few keys in any order, among them those of all items that contain each word. Returns
    /// `None` if the words are too short or too common for that.
    pub(crate) fn candidates(&self, words: &[String]) -> Option<&[K]> {
        let keys = |trigram| self.0.get(&trigram).map_or(Some(&[][..]), Option::as_deref);
        of(words).into_iter().filter_map(keys).min_by_key(|keys| keys.len())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_rare_word_narrows_a_search() {
        let mut index = Trigrams::default();
        (0..10_000).for_each(|n| index.insert(&n, &[&format!("Space-{n}")]));
        let count = |word: &str| index.candidates(&[word.to_owned()]).map(<[_]>::len);
        let counts = ["space-1234", "nothing", "space", "12"].map(count);
        assert_eq!(counts, [Some(20), Some(0), None, None]);
    }

    proptest! {
        #[test]
        fn the_candidates_include_all_matches_and_nothing_that_was_removed(
            items in prop::collection::vec(("[abABİΣ]{0,9}", any::<bool>()), 0..40),
            word in "[ab]{3,4}|[abiσ]{0,5}",
        ) {
            let mut index = Trigrams::default();
            let items = Vec::from_iter(items.into_iter().enumerate());
            items.iter().for_each(|(key, (text, _))| index.insert(key, &[text]));
            for (key, (text, _)) in items.iter().filter(|(_, (_, stays))| !stays) {
                index.remove(key, &[text]);
            }
            let Some(found) = index.candidates(std::slice::from_ref(&word)) else { return Ok(()) };
            for (key, (text, stays)) in &items {
                if !stays || text.to_lowercase().contains(&word) {
                    prop_assert_eq!(found.contains(key), *stays);
                }
            }
        }
    }
}
