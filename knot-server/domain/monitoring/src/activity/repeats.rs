//! Counts refused requests that repeat, so that a flood of them does not fill the log. The first one
//! is written at once, and those that follow within [`WINDOW`] as one entry with their number.

use std::{collections::BTreeMap, mem, time::Duration};

use knot_api::ActivityEntry;
use tokio::time::Instant;

/// How long repeated requests share an entry.
pub(super) const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of users and addresses that are counted separately. All others share one count.
const MAX_COUNTERS: usize = 64;

/// The refused requests of the last [`WINDOW`].
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<Source, Counter>);

/// The address, and the id of the user if the request had a valid credential.
type Source = Option<(String, String)>;

#[derive(Debug)]
struct Counter {
    began: Instant,
    /// The last request, with the number of requests that no entry contains yet.
    last: ActivityEntry,
}

impl Repeats {
    /// Returns the entry if it must be written now. Counts it otherwise.
    pub(super) fn admit(&mut self, entry: ActivityEntry, now: Instant) -> Option<ActivityEntry> {
        let user = entry.user.as_ref().map(|user| user.id.clone()).unwrap_or_default();
        let mut source = Some((entry.address.clone(), user));
        if self.0.len() >= MAX_COUNTERS && !self.0.contains_key(&source) {
            source = None;
        }
        let entry = match source {
            Some(_) => entry,
            None => ActivityEntry { address: "several".to_owned(), user: None, ..entry },
        };
        if let Some(counter) = self.0.get_mut(&source) {
            let count = counter.last.count.saturating_add(1);
            counter.last = ActivityEntry { count, ..entry };
            return None;
        }
        let last = ActivityEntry { count: 0, ..entry.clone() };
        self.0.insert(source, Counter { began: now, last });
        Some(entry)
    }

    /// Returns the entries for requests that were only counted so far, once their window has ended.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<ActivityEntry> {
        let is_due = |_: &Source, counter: &mut Counter| now >= counter.began + WINDOW;
        counted(self.0.extract_if(.., is_due))
    }

    /// Like [`Self::take_due`], without waiting.
    pub(super) fn take_all(&mut self) -> Vec<ActivityEntry> {
        counted(mem::take(&mut self.0))
    }
}

fn counted(counters: impl IntoIterator<Item = (Source, Counter)>) -> Vec<ActivityEntry> {
    let last = counters.into_iter().map(|(_, counter)| counter.last);
    last.filter(|entry| entry.count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(address: usize) -> ActivityEntry {
        ActivityEntry { address: address.to_string(), count: 1, ..ActivityEntry::default() }
    }

    #[test]
    fn repeated_requests_share_an_entry() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        assert_eq!(repeats.admit(refused(1), start), Some(refused(1)));
        assert_eq!(repeats.admit(refused(1), start), None);
        assert_eq!(repeats.admit(refused(1), start), None);
        assert_eq!(repeats.admit(refused(2), start), Some(refused(2)));
        assert_eq!(repeats.take_due(start), []);
        assert_eq!(repeats.take_due(start + WINDOW), [ActivityEntry { count: 2, ..refused(1) }]);
        assert_eq!(repeats.admit(refused(1), start + WINDOW), Some(refused(1)));
    }

    #[test]
    fn a_flood_from_many_addresses_writes_a_limited_number_of_entries() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let written = (0..10_000).filter_map(|n| repeats.admit(refused(n), start)).count();
        assert_eq!(written, MAX_COUNTERS + 1);
        let rest = repeats.take_all();
        let counts: Vec<_> = rest.iter().map(|entry| (&*entry.address, entry.count)).collect();
        assert_eq!(counts, [("several", 10_000 - 65)]);
    }
}
