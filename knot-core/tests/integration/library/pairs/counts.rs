//! The counters and the largest values of a document. No revert, merge or outdated copy may lose any of them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::reverts::facts;

/// Each `uses` and each `mark`, by its path.
#[derive(Debug, Default)]
pub(super) struct Counts(BTreeMap<String, i64>);

fn is_mark(path: &str) -> bool {
    path.ends_with("/mark")
}

pub(super) fn is_counted(path: &str) -> bool {
    is_mark(path) || path.ends_with("/uses")
}

impl Counts {
    pub(super) fn of(doc: &Value) -> Self {
        let all = facts(String::new(), doc).into_iter().filter(|(path, _)| is_counted(path));
        Self(all.map(|(path, value)| (path, value.as_i64().unwrap())).collect())
    }

    /// Returns the result of two concurrent edits of `before`, which insert and remove no item.
    pub(super) fn merged(before: &Value, edited: [&Value; 2]) -> Self {
        let [one, other] = edited.map(Self::of);
        let merge = |(path, before): (String, i64)| {
            let (one, other) = (one.0[&path], other.0[&path]);
            let merged = if is_mark(&path) { one.max(other) } else { one + other - before };
            (path, merged)
        };
        Self(Self::of(before).0.into_iter().map(merge).collect())
    }

    /// Takes the values of a later state, and keeps those of removed items.
    pub(super) fn update(&mut self, doc: &Value) {
        self.0.extend(Self::of(doc).0);
    }

    pub(super) fn check_no_mark_fell(&self, doc: &Value) {
        for (path, mark) in Self::of(doc).0.iter().filter(|(path, _)| is_mark(path)) {
            let last = self.0.get(path);
            assert!(Some(mark) >= last, "{path} has fallen from {last:?} to {mark}");
        }
    }

    /// Checks that the items of a document have these counts, and at least these marks.
    pub(super) fn check(&self, doc: &Value) {
        self.check_no_mark_fell(doc);
        for (path, count) in Self::of(doc).0.iter().filter(|(path, _)| !is_mark(path)) {
            assert_eq!(Some(count), self.0.get(path), "the additions to {path} do not add up");
        }
    }

    /// Like [`Counts::check`], but no item may be missing.
    pub(super) fn check_all(&self, doc: &Value) {
        assert!(Self::of(doc).0.keys().eq(self.0.keys()), "{doc} must have the items of {self:?}");
        self.check(doc);
    }
}
