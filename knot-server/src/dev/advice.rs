//! Gives each advice once, although the log, the progress and the failure of a start all have it.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Maximum number of clauses to remember.
const MAX_CLAUSES: usize = 64;

/// The clauses with a `knot` command that the user has seen.
#[derive(Default)]
pub(super) struct Advice(Mutex<BTreeSet<String>>);

impl Advice {
    /// Returns a line without the advice that an earlier one has given. Its first clause always stays.
    pub(super) fn once(&self, line: &str) -> String {
        let mut given = self.0.lock();
        if given.len() > MAX_CLAUSES {
            given.clear();
        }
        let mut clauses = line.split("; ");
        let mut kept = Vec::from_iter(clauses.next());
        kept.extend(
            clauses.filter(|one| !one.contains("`knot ") || given.insert((*one).to_owned())),
        );
        kept.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_advice_is_left_out() {
        let advice = Advice::default();
        for (line, expected) in [
            ("no token; run `knot secret add`", "no token; run `knot secret add`"),
            ("failed: no token; run `knot secret add`; restart", "failed: no token; restart"),
            ("failed; run `knot logs`; restart", "failed; run `knot logs`; restart"),
        ] {
            assert_eq!(advice.once(line), expected);
        }
    }
}
