//! The change of a list of rights by a client that may have read it some time ago.

use std::collections::BTreeSet;

/// Returns what a list should contain. With the list that the client had read, only the client's additions and
/// removals count, so that it neither returns nor takes what others have changed since.
pub(crate) fn merged<T: Ord + Clone>(
    now: &BTreeSet<T>,
    before: Option<&BTreeSet<T>>,
    wanted: BTreeSet<T>,
) -> BTreeSet<T> {
    let Some(before) = before else { return wanted };
    let kept = now.iter().filter(|one| wanted.contains(*one) || !before.contains(*one));
    kept.chain(wanted.difference(before)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_client_has_changed_counts() {
        let set = |text: &str| BTreeSet::from_iter(text.chars());
        // Others have removed b and added c. The client removes a and adds d.
        assert_eq!(merged(&set("ace"), Some(&set("abe")), set("bde")), set("cde"));
        assert_eq!(merged(&set("ace"), None, set("bde")), set("bde"));
    }
}
