//! The oracle of live entries. A server shows only values that their owner has set, and never an earlier one
//! after a later one. In the end, every server shows exactly the current entries.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::Failure;
use crate::{
    id::{DocId, ServerId},
    replica::{Replica, grace},
};

#[derive(Debug, Default)]
pub(super) struct LiveOracle(BTreeMap<(DocId, ServerId), History>);

#[derive(Debug, Default)]
struct History {
    values: Vec<Option<Bytes>>,
    /// The earliest position in `values` that each server can have reached.
    reached: BTreeMap<ServerId, usize>,
}

impl LiveOracle {
    pub(super) fn written(&mut self, owner: ServerId, subject: DocId, value: Option<Bytes>) {
        self.0.entry((subject, owner)).or_default().values.push(value);
    }

    pub(super) fn crashed(&mut self, server: ServerId) {
        let own = self.0.iter_mut().filter(|((_, owner), _)| *owner == server);
        own.for_each(|(_, history)| history.values.push(None));
    }

    /// Checks the entries that a server shows after a step.
    pub(super) fn check_step(&mut self, replica: &Replica) -> Result<(), Failure> {
        for ((subject, owner), history) in &mut self.0 {
            let Some(shown) = replica.live_table().owners(*subject).remove(owner) else { continue };
            let reached = history.reached.entry(replica.me()).or_default();
            let ahead =
                history.values.iter().skip(*reached).position(|one| one.as_ref() == Some(&shown));
            *reached += ahead.ok_or_else(|| {
                Failure::new(format!("the live entry {subject} of {owner} went back to {shown:?}"))
            })?;
        }
        Ok(())
    }

    /// Returns how long a server may show an entry of a server that has crashed.
    pub(super) fn longest_grace(&self) -> Duration {
        let values = self.0.values().flat_map(|history| history.values.iter().flatten());
        values.map(|value| grace::of(value)).max().unwrap_or_default()
    }

    /// Returns the subject of an entry whose current state a server does not show.
    pub(super) fn outdated(&self, replica: &Replica) -> Option<DocId> {
        self.0.iter().find_map(|((subject, owner), history)| {
            let shown = replica.live_table().owners(*subject).remove(owner);
            (history.values.last() != Some(&shown)).then_some(*subject)
        })
    }
}
