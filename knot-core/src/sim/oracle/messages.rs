//! Checks that servers send only what is durable.

use sha2::{Digest, Sha256};

use super::Oracle;
use crate::{
    id::ChangeHash,
    sim::Failure,
    sync::{DocHeads, Message},
};

impl Oracle {
    /// Checks that everything in a message is durable on the server that sends it.
    pub(in crate::sim) fn sent(&self, at: usize, message: &Message) -> Result<(), Failure> {
        let Some(holdings) = self.holdings.get(at) else { return Ok(()) };
        let early =
            |message: String| Err(Failure::new(format!("sent before it was durable: {message}")));
        match message {
            Message::Updates(updates) => {
                for document in &updates.changes {
                    let held = holdings.hashes.get(&document.doc);
                    for bytes in &document.changes {
                        let content = bytes.get(8..).unwrap_or_default();
                        let hash = ChangeHash(Sha256::digest(content).into());
                        if !held.is_some_and(|held| held.contains(&hash)) {
                            return early(format!("change {hash:?} of {}", document.doc));
                        }
                    }
                }
                for tombstone in &updates.tombstones {
                    if !holdings.tombstones.contains(&tombstone.doc) {
                        return early(format!("the tombstone of {}", tombstone.doc));
                    }
                }
                for record in &updates.records {
                    let number = (record.subject, record.server, record.run, record.n);
                    let known = self.durable_records.get(&number);
                    if !known.is_some_and(|known| known.contains(&record.value)) {
                        return early(format!("{record:?}"));
                    }
                }
                Ok(())
            }
            Message::Pull { wants, .. } | Message::Graft(wants) => {
                // A request can be made in the step that purges its document.
                let all = || holdings.hashes.values().chain([&holdings.purged]);
                let held = |hash| all().any(|hashes| hashes.contains(hash));
                match wants.iter().flat_map(|want| &want.have).find(|hash| !held(hash)) {
                    Some(hash) => early(format!("change hash {hash:?}")),
                    None => Ok(()),
                }
            }
            Message::Ack(edits) => {
                let held = |edit: &&DocHeads| {
                    let hashes = holdings.hashes.get(&edit.doc);
                    let holds = |hash| hashes.is_some_and(|hashes| hashes.contains(hash));
                    holdings.tombstones.contains(&edit.doc) || edit.heads.iter().all(holds)
                };
                match edits.iter().find(|edit| !held(edit)) {
                    Some(edit) => early(format!("ack of {edit:?}")),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
