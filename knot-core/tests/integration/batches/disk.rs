//! A store that outlasts its replica, counts commits, and can fail after a number of them.

use std::sync::Arc;

use knot_core::{
    doc::Stored,
    id::DocId,
    store::{Contents, Error, Store, Transaction, memory::MemoryStore},
};
use parking_lot::Mutex;

#[derive(Clone, Default)]
pub(super) struct Disk(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    store: MemoryStore,
    commits: usize,
    limit: Option<usize>,
}

impl Disk {
    pub(super) fn commits(&self) -> usize {
        self.0.lock().commits
    }

    /// Lets all commits after the next `commits` fail, or none.
    pub(super) fn fail_after(&self, commits: Option<usize>) {
        let mut state = self.0.lock();
        state.limit = commits.map(|commits| state.commits + commits);
    }
}

impl Store for Disk {
    fn open(&mut self) -> Result<Contents, Error> {
        self.0.lock().store.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        self.0.lock().store.load(doc, all_layers)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        self.0.lock().store.has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        let mut state = self.0.lock();
        if state.limit == Some(state.commits) {
            return Err(Error::Failed { what: "committing", source: "the disk has failed".into() });
        }
        state.commits += 1;
        state.store.commit(transaction)
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
