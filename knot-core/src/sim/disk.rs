//! A virtual disk. Committed data survives a crash, and commits can be made to fail.

use std::{mem, sync::Arc};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    doc::{Chunk, Compaction, Stored, StoredChange},
    id::DocId,
    store::{Contents, Error, Store, Transaction, memory::MemoryStore},
};

/// The content of damaged rows, as if their checksums were wrong.
const DAMAGED: &[u8] = b"damaged";

/// How a server's next commit fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nothing is written, and the commit returns an error.
    Fails,
    /// Everything is written, but the commit returns an error.
    InDoubt,
}

/// A server's disk. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    store: MemoryStore,
    fault: Option<Fault>,
    full: bool,
    /// Transactions that have become durable since the last call of [`Disk::durable`].
    durable: Vec<Transaction>,
}

impl Disk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn fail_next(&self, fault: Fault) {
        self.state().fault = Some(fault);
    }

    /// Makes every commit fail from now on.
    pub(super) fn fill(&self) {
        self.state().full = true;
    }

    /// Ends all faults.
    pub(super) fn mend(&self) {
        let mut state = self.state();
        (state.fault, state.full) = (None, false);
    }

    /// Returns the transactions that have become durable since the last call.
    pub(super) fn durable(&self) -> Vec<Transaction> {
        mem::take(&mut self.state().durable)
    }

    pub(super) fn image(&self) -> MemoryStore {
        self.state().store.clone()
    }

    pub(super) fn replace(&self, image: MemoryStore) {
        self.state().store = image;
    }

    /// Overwrites a stored change with invalid bytes.
    pub(super) fn damage(&self, doc: DocId, number: u32) -> Result<(), Error> {
        let bytes = Bytes::from_static(DAMAGED);
        let changes = vec![(doc, StoredChange { layer: 0, number, bytes })];
        self.state().store.commit(&Transaction { changes, ..Transaction::default() })
    }

    /// Overwrites a layer's chunk with invalid bytes.
    pub(super) fn damage_chunk(&self, doc: DocId, layer: u32) -> Result<(), Error> {
        let bytes = Bytes::from_static(DAMAGED);
        let chunks = vec![Chunk { layer, bytes, replaces: Vec::new() }];
        let compactions = vec![(doc, Compaction { chunks, base: None })];
        self.state().store.commit(&Transaction { compactions, ..Transaction::default() })
    }
}

impl Store for Disk {
    fn open(&mut self) -> Result<Contents, Error> {
        self.state().store.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        let mut stored = self.state().store.load(doc, all_layers)?;
        let chunks = stored.chunks.len();
        stored.chunks.retain(|_, bytes| bytes != DAMAGED);
        stored.damaged = stored.chunks.len() < chunks;
        Ok(stored)
    }

    fn load_base(&mut self, doc: DocId) -> Result<Option<Bytes>, Error> {
        self.state().store.load_base(doc)
    }

    fn has_changes_from(&mut self, doc: DocId, number: u32) -> Result<bool, Error> {
        self.state().store.has_changes_from(doc, number)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        self.state().store.has_tombstone(doc)
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        let mut state = self.state();
        let fault = state.fault.take().or(state.full.then_some(Fault::Fails));
        if fault != Some(Fault::Fails) {
            state.store.commit(transaction)?;
            state.durable.push(transaction.clone());
        }
        match fault {
            None => Ok(()),
            Some(_) => Err(Error::Failed {
                what: "committing",
                source: "the simulated disk failed".into(),
            }),
        }
    }
}
