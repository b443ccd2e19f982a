//! Works out from the versions of objects what a store held at an earlier time.

use std::{collections::BTreeMap, mem};

use knot_core::clock::Timestamp;

use super::{names::Names, versions::Version};

/// The objects of a store just before a time.
#[derive(Debug)]
pub(super) struct Past {
    time: Timestamp,
    /// Decides whether `later` needs an object that has been deleted again.
    matters: fn(&str) -> bool,
    /// The objects that existed then.
    pub(super) objects: BTreeMap<String, Earlier>,
    /// The objects that were created since.
    pub(super) later: Names,
    /// The objects that may have more versions on the next page.
    open: BTreeMap<String, History>,
}

/// An object as it was.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Earlier {
    pub(super) size: u64,
    pub(super) created: Timestamp,
    /// The id of the version, if the object has since been overwritten or deleted.
    pub(super) version: Option<String>,
}

/// The versions of one object that matter.
#[derive(Debug, Default)]
struct History {
    then: Option<Version>,
    now: Option<Version>,
    was_written_since: bool,
}

impl Past {
    pub(super) fn new(time: Timestamp, matters: fn(&str) -> bool) -> Self {
        let (objects, later, open) = Default::default();
        Self { time, matters, objects, later, open }
    }

    /// Adds a page of a listing. Of versions with the same time, the newer one must come first.
    pub(super) fn add(&mut self, page: Vec<Version>, is_last: bool) {
        // Some stores list the delete markers of a page apart from its versions.
        let last = |is_marker| page.iter().rfind(|one| one.content.is_none() == is_marker);
        let continued = [true, false].map(|is_marker| last(is_marker).map(|one| one.name.clone()));
        let is_empty = page.is_empty();
        for version in page {
            let history = self.open.entry(version.name.clone()).or_default();
            if version.is_latest {
                history.now = Some(version.clone());
            }
            let rank = |one: &Version| (one.created, one.is_latest);
            if version.created >= self.time {
                history.was_written_since |= version.content.is_some();
            } else if history.then.as_ref().is_none_or(|then| rank(then) < rank(&version)) {
                history.then = Some(version);
            }
        }
        for (name, history) in mem::take(&mut self.open) {
            if !is_last && (is_empty || continued.iter().flatten().any(|one| *one == name)) {
                self.open.insert(name, history);
            } else {
                self.settle(name, history);
            }
        }
    }

    fn settle(&mut self, name: String, History { then, now, was_written_since }: History) {
        let now = now.and_then(|now| now.content);
        if let Some(Version { id, created, is_latest, content: Some(content), .. }) = then {
            // An earlier restore may have put the same content back.
            let is_current =
                is_latest || (!content.etag.is_empty() && now.as_ref() == Some(&content));
            let version = (!is_current).then_some(id);
            self.objects.insert(name, Earlier { size: content.size, created, version });
        } else if was_written_since && (now.is_some() || (self.matters)(&name)) {
            self.later.insert(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::versions::Content, *};

    /// Returns the versions of an object, newest first. An empty ETag stands for a delete marker.
    fn history(name: &str, versions: &[(i64, &str)]) -> Vec<Version> {
        let version = |(n, (time, etag)): (usize, &(i64, &str))| Version {
            name: name.to_owned(),
            id: (*etag).to_owned(),
            created: Timestamp(*time),
            is_latest: n == 0,
            content: (!etag.is_empty())
                .then(|| Content { etag: (*etag).to_owned(), ..Content::default() }),
        };
        versions.iter().enumerate().map(version).collect()
    }

    #[test]
    fn each_object_has_its_last_version_before_the_time_wherever_pages_end() {
        let listing = [
            history("deleted", &[(12, ""), (11, "bad"), (2, "good"), (2, "old")]),
            history("planted", &[(10, "bad")]),
            history("planted and hidden", &[(12, ""), (11, "bad")]),
            history("pruned", &[(3, ""), (3, "old")]),
            history("put back", &[(13, "good"), (11, "bad"), (2, "good")]),
            history("reused", &[(11, "bad"), (3, ""), (2, "old")]),
            history("trivial", &[(12, ""), (11, "bad")]),
            history("untouched", &[(9, "good")]),
        ]
        .concat();
        for size in 1..=listing.len() {
            let mut past = Past::new(Timestamp(10), |name| name != "trivial");
            listing.chunks(size).for_each(|page| past.add(page.to_vec(), false));
            past.add(Vec::new(), true);
            let found = past.objects.iter().map(|(name, one)| (&**name, one.version.as_deref()));
            let expected = [("deleted", Some("good")), ("put back", None), ("untouched", None)];
            assert_eq!(Vec::from_iter(found), expected);
            let later = ["planted", "planted and hidden", "reused"];
            assert!(past.later.len() == 3 && later.iter().all(|name| past.later.contains(name)));
        }
    }
}
