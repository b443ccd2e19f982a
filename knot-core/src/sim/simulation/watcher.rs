//! A watcher for each server. It rereads only what its watch reports as changed, and must still
//! know everything.

use std::{collections::BTreeMap, mem, sync::Arc};

use crate::{
    id::{ChangeHash, DocId, ServerId},
    record::Record,
    replica::{Changed, Replica, Watch},
    sim::{Failure, Indexed, indexes::IndexCheck},
    sync::Fingerprint,
};

/// The maximum number of documents for which the watcher compares all of them after each step. With
/// more, it compares them only at the end.
const MAX_COMPARED_DOCUMENTS: usize = 64;
/// The watcher skips every n-th step, so that several changes are reported at once.
const SLEEP_EVERY: u64 = 3;

/// The state that a watcher has read: everything at the start, then only reported changes.
pub(super) struct Watcher {
    replica: Replica,
    watch: Watch,
    documents: BTreeMap<DocId, Arc<[ChangeHash]>>,
    records: BTreeMap<(DocId, ServerId), Record>,
    steps: u64,
    indexes: Vec<IndexCheck>,
    /// The replica's root when the watch was last compared with it, and when the indexes were.
    compared: [Option<Fingerprint>; 2],
}

impl Watcher {
    pub(super) fn new(replica: Replica) -> Self {
        let watch = replica.watch(&[]);
        let (documents, _, records) = replica.held();
        Self {
            replica,
            watch,
            documents,
            records,
            steps: 0,
            indexes: Vec::new(),
            compared: [None; 2],
        }
    }

    pub(super) fn add_index(&mut self, Indexed(create): Indexed) {
        self.indexes.push(create(&self.replica));
    }

    pub(super) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Reads the reported changes after a step of the server, and compares the result with the
    /// replica.
    pub(super) fn step(&mut self) -> Result<(), Failure> {
        self.steps += 1;
        let (root, [watched, indexed]) = (Some(self.replica.root()), &mut self.compared);
        if mem::replace(indexed, root) != root {
            self.indexes.iter().try_for_each(|check| check()).map_err(Failure::new)?;
        }
        if self.steps.is_multiple_of(SLEEP_EVERY) || mem::replace(watched, root) == root {
            return Ok(());
        }
        self.catch_up();
        if self.documents.len() <= MAX_COMPARED_DOCUMENTS { self.compare() } else { Ok(()) }
    }

    /// Reads the last reported changes, and compares the result with the replica.
    pub(super) fn check_final(&mut self) -> Result<(), Failure> {
        self.catch_up();
        self.compare()
    }

    fn catch_up(&mut self) {
        while let Some(changed) = self.watch.try_next() {
            match changed {
                Changed::Document(doc) => match self.replica.heads(doc) {
                    Some(heads) => drop(self.documents.insert(doc, heads)),
                    None => drop(self.documents.remove(&doc)),
                },
                Changed::Record(subject) => {
                    self.records.retain(|(about, _), _| *about != subject);
                    let records = self.replica.records(subject).into_iter();
                    self.records
                        .extend(records.map(|record| ((record.subject, record.server), record)));
                }
            }
        }
    }

    fn compare(&self) -> Result<(), Failure> {
        let (documents, _, records) = self.replica.held();
        let changed = documents.iter().find(|(doc, heads)| self.documents.get(doc) != Some(heads));
        let gone = self.documents.keys().find(|doc| !documents.contains_key(doc));
        if let Some(doc) = changed.map(|(doc, _)| doc).or(gone) {
            return Err(Failure::new(format!("the watch did not report a change of {doc}")));
        }
        if records != self.records {
            let known = &self.records;
            let message =
                format!("the watch did not report all records: {known:?}, not {records:?}");
            return Err(Failure::new(message));
        }
        Ok(())
    }
}
