//! The committed state of a replica, which readers share with the core.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64},
};

use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use crate::{
    id::{Kind, ServerId},
    replica::{
        Memo,
        index::Index,
        live_table::LiveTable,
        marks::AllMarks,
        steady::SteadyClock,
        watch::{Watch, Watches},
    },
    sync::Fingerprint,
};

/// The last error of a store that fails.
#[derive(Clone, Debug)]
pub(in crate::replica) struct Failure {
    pub(in crate::replica) message: String,
    pub(in crate::replica) is_damage: bool,
}

/// The state that the core shares with readers.
#[derive(Debug, Default)]
pub(crate) struct Shown {
    index: RwLock<Index>,
    /// The documents that each index has yet to read again.
    pub(in crate::replica) marks: AllMarks,
    pub(in crate::replica) watches: Watches,
    #[cfg(feature = "net")]
    pub(in crate::replica) trail: crate::replica::trail::Recorder,
    pub(in crate::replica) live: LiveTable,
    pub(in crate::replica) clock: Mutex<SteadyClock>,
    pub(super) root: RwLock<Fingerprint>,
    /// See [`Replica::set_rebuilding`](crate::replica::Replica::set_rebuilding).
    pub(in crate::replica) rebuilding: AtomicBool,
    /// See [`Replica::make_mirror`](crate::replica::Replica::make_mirror).
    pub(in crate::replica) mirror: AtomicBool,
    /// See [`Replica::set_restored`](crate::replica::Replica::set_restored).
    pub(in crate::replica) restored: AtomicBool,
    /// Set once the node knows that it was removed from its cluster.
    pub(in crate::replica) removed: AtomicBool,
    /// How often damage has made readers see an older state of a document.
    pub(in crate::replica) rewinds: AtomicU64,
    /// Number of items that anti-entropy has requested from each peer.
    pub(in crate::replica) pulled: RwLock<BTreeMap<ServerId, u64>>,
    /// How often updates for each peer were dropped.
    pub(in crate::replica) missed: RwLock<BTreeMap<ServerId, u64>>,
    /// See [`Replica::take_memos`](crate::replica::Replica::take_memos).
    pub(in crate::replica) memos: Mutex<Vec<Memo>>,
    /// See [`Replica::store_error`](crate::replica::Replica::store_error).
    pub(in crate::replica) failure: tokio::sync::watch::Sender<Option<Failure>>,
    /// Cancelled once nothing here can change.
    pub(in crate::replica) stopped: CancellationToken,
}

impl Shown {
    pub(in crate::replica) fn read<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.index.read())
    }

    pub(super) fn write(&self, write: impl FnOnce(&mut Index)) {
        write(&mut self.index.write());
    }

    /// Changes these subjects, and notifies indexes and watches.
    #[cfg(feature = "net")]
    pub(in crate::replica) fn show(
        &self,
        changed: &std::collections::BTreeSet<super::Changed>,
        write: impl FnOnce(&mut Index),
    ) {
        self.write(|index| {
            write(index);
            self.marks.add(&changed.iter().filter_map(|changed| match changed {
                super::Changed::Document(doc) => Some(*doc),
                super::Changed::Record(_) => None,
            }));
        });
        self.watches.notify(changed);
        self.marks.release();
    }

    /// Returns the fingerprint of everything held.
    pub(crate) fn root(&self) -> Fingerprint {
        *self.root.read()
    }

    pub(in crate::replica) fn watch(&self, kinds: &[Kind]) -> Watch {
        self.watches.watch(kinds)
    }

    /// Returns a watch of the documents of one kind, without records and presence.
    pub(in crate::replica) fn watch_documents(&self, kind: Kind) -> Watch {
        self.watches.watch_documents(kind)
    }
}
