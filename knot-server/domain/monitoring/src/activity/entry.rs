//! How entries are stored and found. Each entry has terms, such as the name of its user; a filter
//! selects entries that have all of its terms.

use std::borrow::Cow;

use knot_api::{ActivityEntry, ActivityOutcome};
use knot_core::clock::Timestamp;
use rusqlite::Row;
use serde::{Deserialize, Serialize};

use super::hash;

/// An entry as it is stored and sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Body {
    pub(super) time: Timestamp,
    /// The entry as JSON, without its id and time.
    pub(super) text: String,
}

impl Body {
    /// Reads an entry from the first two columns: its time and text.
    pub(super) fn read(row: &Row<'_>) -> rusqlite::Result<Self> {
        Ok(Self { time: Timestamp(row.get(0)?), text: row.get(1)? })
    }

    pub(super) fn new(time: Timestamp, entry: &ActivityEntry) -> Self {
        Self { time, text: serde_json::to_string(entry).unwrap_or_default() }
    }

    /// Returns the entry at this place of a chain. It may be incomplete if a newer version wrote
    /// it.
    pub(super) fn entry(&self, chain: i64, number: i64) -> ActivityEntry {
        let entry: ActivityEntry = serde_json::from_str(&self.text).unwrap_or_default();
        ActivityEntry { id: format!("{chain:016x}-{number}"), time: self.time.to_string(), ..entry }
    }

    /// Returns the search terms that find the entry.
    pub(super) fn terms(&self) -> Vec<i64> {
        let entry: Searchable<'_> = serde_json::from_str(&self.text).unwrap_or_default();
        let mut terms = Vec::with_capacity(USUAL_TERMS);
        terms.extend([ALL, term("action", &entry.action)]);
        if entry.outcome == ActivityOutcome::Refused {
            terms.push(REFUSED);
        }
        let mut add = |kind: &str, object: &Names<'_>| {
            terms.extend([&object.id, &object.name].map(|name| term(kind, name)));
        };
        add("server", &entry.server);
        entry.user.iter().for_each(|user| add("user", user));
        entry.objects.iter().for_each(|object| add("object", object));
        terms.sort_unstable();
        terms.dedup();
        terms
    }
}

/// The parts of an [`ActivityEntry`] that have terms.
#[derive(Default, Deserialize)]
#[serde(default, bound(deserialize = "'de: 'a"))]
struct Searchable<'a> {
    #[serde(borrow)]
    action: Cow<'a, str>,
    outcome: ActivityOutcome,
    server: Names<'a>,
    user: Option<Names<'a>>,
    objects: Vec<Names<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Names<'a> {
    #[serde(borrow)]
    id: Cow<'a, str>,
    #[serde(borrow)]
    name: Cow<'a, str>,
}

/// The number of terms that few entries exceed.
const USUAL_TERMS: usize = 12;

/// The term that every entry has.
pub(super) const ALL: i64 = 0;
/// The term of refused requests.
pub(super) const REFUSED: i64 = 1;

/// Returns the term for a value: 64 bits of its hash, since an index of numbers is small.
fn term(kind: &str, value: &str) -> i64 {
    let hash = hash::of(&[kind.as_bytes(), &[0], value.as_bytes()]);
    hash.first_chunk().map_or(ALL, |bytes| i64::from_be_bytes(*bytes))
}

/// Selects entries. Each name may also be an id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The terms that an entry must have.
    pub(super) terms: Vec<i64>,
}

impl Filter {
    /// Creates a filter that selects entries with all of these values.
    pub fn new(
        user: Option<&str>,
        object: Option<&str>,
        action: Option<&str>,
        server: Option<&str>,
        refused: bool,
    ) -> Self {
        let of = |kind: &str, value: Option<&str>| value.map(|value| term(kind, value));
        let terms = [
            of("object", object),
            of("user", user),
            refused.then_some(REFUSED),
            of("action", action),
            of("server", server),
        ];
        Self { terms: terms.into_iter().flatten().collect() }
    }

    pub(super) fn selects(&self, body: &Body) -> bool {
        let terms = body.terms();
        self.terms.iter().all(|term| terms.contains(term))
    }
}
