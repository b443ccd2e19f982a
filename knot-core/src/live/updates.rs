//! The changes to the live entries of one type.

use std::collections::{BTreeMap, VecDeque};

use super::value::{LiveEntry, LiveValue, decode, kind};
use crate::{
    id::DocId,
    replica::{Owners, Replica, Watch},
};

/// A change to a live entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LiveUpdate<T> {
    /// The current state of an entry that is new or has changed.
    Changed(LiveEntry<T>),
    /// The last reported state of an entry that has ended, or that this version can no longer read.
    Ended(LiveEntry<T>),
}

/// A watch of live entries. A slow reader skips intermediate states, but always gets the last one. So you can keep a
/// map by key and owner up to date with it.
#[derive(Debug)]
pub struct LiveUpdates<T> {
    replica: Replica,
    watch: Watch,
    /// The values as they were last compared.
    known: BTreeMap<DocId, Owners>,
    /// The updates of one key.
    ready: VecDeque<LiveUpdate<T>>,
}

impl<T: LiveValue> LiveUpdates<T> {
    pub(super) fn new(replica: Replica) -> Self {
        let watch = replica.live_table().watch(&[kind::<T>()].into());
        Self { replica, watch, known: BTreeMap::new(), ready: VecDeque::new() }
    }

    /// Waits for the next update. Once the node or observer has stopped, it reports the end of each entry, and
    /// then returns `None`. Cancel-safe.
    pub async fn recv(&mut self) -> Option<LiveUpdate<T>> {
        while self.ready.is_empty() {
            let changed = tokio::select! {
                biased;
                changed = self.watch.next() => Some(changed.subject()),
                () = self.replica.stopped() => None,
            };
            let subject = changed.or_else(|| self.known.keys().next().copied())?;
            self.compare(subject);
        }
        self.ready.pop_front()
    }

    fn compare(&mut self, subject: DocId) {
        let table = self.replica.live_table_if_running();
        let current = table.map(|table| table.owners(subject)).unwrap_or_default();
        let mut ended = self.known.remove(&subject).unwrap_or_default();
        for (owner, bytes) in &current {
            if ended.get(owner) != Some(bytes) {
                let Some(entry) = decode(*owner, bytes) else { continue };
                self.ready.push_back(LiveUpdate::Changed(entry));
            }
            ended.remove(owner);
        }
        // Ends come first, for readers that keep one entry for a key which moves between members.
        for entry in ended.iter().filter_map(|(owner, bytes)| decode(*owner, bytes)) {
            self.ready.push_front(LiveUpdate::Ended(entry));
        }
        if !current.is_empty() {
            self.known.insert(subject, current);
        }
    }
}
