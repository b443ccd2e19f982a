//! Reading the live entries of one type.

use std::marker::PhantomData;

use super::{
    updates::LiveUpdates,
    value::{LiveEntry, LiveValue, decode, kind, subject},
};
use crate::replica::Replica;

/// The live entries of a type, on a member or an observer. After a stop, there are none.
#[derive(Debug)]
pub struct LiveEntries<T> {
    pub(super) replica: Replica,
    value: PhantomData<fn() -> T>,
}

impl<T> Clone for LiveEntries<T> {
    fn clone(&self) -> Self {
        Self { replica: self.replica.clone(), value: PhantomData }
    }
}

impl<T: LiveValue> LiveEntries<T> {
    pub(crate) fn new(replica: Replica) -> Self {
        Self { replica, value: PhantomData }
    }

    /// Returns the entries with a key: one for each member that has set it.
    pub fn get(&self, key: &str) -> Vec<LiveEntry<T>> {
        let owners =
            self.replica.live_table_if_running().map(|table| table.owners(subject::<T>(key)));
        owners.into_iter().flatten().filter_map(|(owner, bytes)| decode(owner, &bytes)).collect()
    }

    /// Returns all entries, by key and owner.
    pub fn list(&self) -> Vec<LiveEntry<T>> {
        let mut entries: Vec<_> = self.decoded().flatten().collect();
        entries.sort_unstable_by(|a, b| (&a.key, a.owner).cmp(&(&b.key, b.owner)));
        entries
    }

    /// Returns the number of entries that this version of the type cannot read. The other methods leave them out.
    pub fn unreadable(&self) -> usize {
        self.decoded().filter(Option::is_none).count()
    }

    /// Returns a watch that reports the current entries, and then each change.
    pub fn watch(&self) -> LiveUpdates<T> {
        LiveUpdates::new(self.replica.clone())
    }

    fn decoded(&self) -> impl Iterator<Item = Option<LiveEntry<T>>> {
        let all = self.replica.live_table_if_running().map(|table| table.of_kind(kind::<T>()));
        all.into_iter().flatten().map(|(_, owner, bytes)| decode(owner, &bytes))
    }
}
