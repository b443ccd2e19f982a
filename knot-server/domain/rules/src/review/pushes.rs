//! Derives the pushed branches from the lines of all servers. This is a pure function.

use std::collections::BTreeMap;

use knot_core::{id::Id, model::User};
use knot_facts::journal::{Line, Pushed};

/// The pushes to one repository.
pub(super) struct Repository {
    /// The owner of the space at the last of them.
    pub(super) pusher: Id<User>,
    /// The branches, by their masked names.
    pub(super) branches: BTreeMap<String, Span>,
}

/// The commits of a branch before its first push and after its last one; `None` where it did not exist.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) before: Option<String>,
    pub(super) after: Option<String>,
    /// The position of its newest push among the lines.
    pub(super) newest: usize,
}

/// Returns the repositories by their addresses. `lines` are sorted by time.
pub(super) fn by_repository(lines: &[Line]) -> BTreeMap<String, Repository> {
    let mut pushes = BTreeMap::<(String, &str), (Vec<Pushed>, usize)>::new();
    let mut all = BTreeMap::new();
    for (position, line) in lines.iter().enumerate() {
        if let (Some(pushed), Some(name)) = (line.pushed(), line.text.strip_prefix("refs/heads/")) {
            let repository = Repository { pusher: line.owner, branches: BTreeMap::new() };
            all.insert(pushed.repository.clone(), repository);
            let (of_branch, newest) = pushes.entry((pushed.repository.clone(), name)).or_default();
            of_branch.push(pushed);
            *newest = position;
        }
    }
    for ((url, name), (pushes, newest)) in pushes {
        if let Some(repository) = all.get_mut(&url) {
            repository.branches.insert(name.to_owned(), span(&pushes, newest));
        }
    }
    all
}

/// Each push names the commit that it replaces, and that orders the pushes through different servers. Their clocks
/// decide only if another user has pushed in between, or if the branch ends where it began.
fn span(pushes: &[Pushed], newest: usize) -> Span {
    let mut arrivals = BTreeMap::<Option<&str>, i64>::new();
    for push in pushes {
        *arrivals.entry(push.old.as_deref()).or_default() -= 1;
        *arrivals.entry(push.new.as_deref()).or_default() += 1;
    }
    let balance = |commit: Option<&str>| arrivals.get(&commit).copied().unwrap_or_default();
    let first = pushes.iter().find(|push| balance(push.old.as_deref()) < 0).or(pushes.first());
    let last = pushes.iter().rfind(|push| balance(push.new.as_deref()) > 0).or(pushes.last());
    Span {
        before: first.and_then(|push| push.old.clone()),
        after: last.and_then(|push| push.new.clone()),
        newest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span_of(pushes: &[(&str, &str)]) -> [String; 2] {
        let commit = |id: &str| Some(id.to_owned()).filter(|id| !id.is_empty());
        let pushes = pushes.iter().map(|(old, new)| Pushed {
            repository: String::new(),
            old: commit(old),
            new: commit(new),
        });
        let Span { before, after, .. } = span(&Vec::from_iter(pushes), 0);
        [before, after].map(Option::unwrap_or_default)
    }

    #[test]
    fn a_wrong_clock_does_not_change_the_last_commit() {
        let mut pushes = [("", "a"), ("a", "b"), ("b", "a"), ("a", "c")];
        for _ in 0..pushes.len() {
            pushes.rotate_left(1);
            assert_eq!(span_of(&pushes), ["", "c"]);
        }
        assert_eq!(span_of(&[("a", "b"), ("theirs", "c")]), ["a", "c"]);
        assert_eq!(span_of(&[("", "a"), ("a", "")]), ["", ""]);
    }
}
