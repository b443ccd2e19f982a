//! Figures about a replica, for monitoring.

use std::collections::BTreeMap;

use super::{CausalityToken, Replica};
use crate::id::{Kind, ServerId};

/// What a replica holds, and what it has done since it was opened.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Statistics {
    /// Number of live documents of each kind.
    pub documents: BTreeMap<Kind, u64>,
    /// Number of documents with changes that this version cannot apply.
    pub unapplied: u64,
    /// Number of tombstones.
    pub tombstones: u64,
    /// Number of inputs that wait for the replica.
    pub queued: u64,
    /// Number of items that anti-entropy has requested from each peer.
    pub pulled: BTreeMap<ServerId, u64>,
    /// How often updates for each peer were dropped, because it was too slow.
    pub missed: BTreeMap<ServerId, u64>,
}

impl Replica {
    /// Returns the current figures. Visits every document.
    pub fn statistics(&self) -> Statistics {
        let mut statistics = Statistics {
            queued: (self.inputs.max_capacity() - self.inputs.capacity()) as u64,
            pulled: self.shown.pulled.read().clone(),
            missed: self.shown.missed.read().clone(),
            ..Statistics::default()
        };
        self.shown.read(|index| {
            statistics.tombstones = index.tombstones.len() as u64;
            for (doc, entry) in &index.documents {
                *statistics.documents.entry(doc.kind).or_default() += 1;
                statistics.unapplied += u64::from(entry.view.is_behind());
            }
        });
        statistics
    }

    /// Returns a causality token for the last edit that was made through this replica; an empty one
    /// if there was none since it was opened.
    pub fn last_edit(&self) -> CausalityToken {
        let mut token = CausalityToken::new();
        if let Some((doc, heads)) = self.shown.read(|index| index.last_edit.clone()) {
            token.add(doc, &heads);
        }
        token
    }
}
