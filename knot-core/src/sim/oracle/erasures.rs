//! Checks that nothing stays of erased documents.

use super::{Holdings, Oracle};
use crate::{id::DocId, sim::Failure};

impl Holdings {
    fn has_content(&self, doc: DocId) -> bool {
        self.hashes.get(&doc).is_some_and(|changes| !changes.is_empty())
    }
}

impl Oracle {
    /// Checks an erasure that a server has acknowledged.
    pub(in crate::sim) fn erased(&mut self, at: usize, doc: DocId) -> Result<(), Failure> {
        self.deleted(doc);
        match self.holdings.get(at) {
            Some(disk) if disk.has_content(doc) || !disk.erasures.contains(&doc) => {
                Err(Failure::new(format!(
                    "server {at} has acknowledged the erasure of {doc} too early"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that no disk has a change of a deleted document that any disk knows to be erased, or that its type
    /// keeps for no time.
    pub(super) fn check_erasures(&self) -> Result<(), Failure> {
        let retentions = self.schema.retentions();
        let is_erased = |doc: &DocId| {
            retentions.get(&doc.kind).is_some_and(|period| period.is_zero())
                || self.holdings.iter().any(|disk| disk.erasures.contains(doc))
        };
        for (at, disk) in self.holdings.iter().enumerate() {
            if let Some(doc) =
                disk.tombstones.iter().find(|doc| disk.has_content(**doc) && is_erased(doc))
            {
                return Err(Failure::new(format!(
                    "{doc} was erased, but is on the disk of server {at}"
                )));
            }
        }
        Ok(())
    }
}
