//! Writes the home's part of a confined space's journal: the starting commit, and the reports of the gate.

use std::{collections::HashSet, sync::Arc};

use futures_util::StreamExt as _;
use knot_core::{
    id::Id,
    model::{Fill, Space},
};
use knot_engine::{Gates, Instance};
use knot_facts::journal::{Journals, Kind, Line, UNCONFIRMED};
use tokio::time::sleep;

use super::{RETRY_DELAY, Worker, decide::Observation};
use crate::context::task::{Task, spawn};

/// A worker's progress with the journal.
#[derive(Default)]
pub(super) struct JournalWatch {
    has_base: bool,
    gate: Option<(Instance, Task)>,
}

impl Worker {
    /// Adds new observations to the journal, if the space is confined. Call it after [`Worker::watch_gate`].
    pub(super) fn keep_journal(&mut self, seen: &Observation) {
        let (id, replica) = (self.space, &self.context.replica);
        let space = replica.get(id).or_else(|| replica.deleted(id));
        let began_empty =
            space.as_ref().is_some_and(|space| began_empty(space, space.predecessor()));
        let Some(about) = space.and_then(|space| Line::about(replica, &space)) else {
            self.journal.gate = None;
            return;
        };
        let journals = self.context.journals.clone();
        if !self.journal.has_base
            && let Some(workspace) = &seen.status.workspace
            && let Some(commit) = workspace.head.as_ref().and_then(|head| head.commit.clone())
        {
            // A checkout from elsewhere can have the token's commits.
            let mut steps = workspace.reported.steps.iter();
            let has_cloned = began_empty || steps.any(|step| step.name == "clone");
            let outcome = if has_cloned { "" } else { UNCONFIRMED };
            journals.add(id, about.with(Kind::Base, commit, String::new(), outcome));
            self.journal.has_base = true;
        }
        let running = seen.running_instance();
        self.journal.gate.take_if(|(followed, _)| running.is_none_or(|(_, now)| *now != *followed));
        if let (None, Some(_), Some((platform, instance))) =
            (&self.journal.gate, &self.gate, running)
            && let Some(driver) = self.context.engines.driver(*platform)
        {
            let (driver, followed) = (Arc::clone(driver), instance.clone());
            let task = spawn(async move {
                if let Some(gates) = driver.gates() {
                    follow(gates, &followed, &journals, id, &about).await;
                }
            });
            self.journal.gate = Some((instance.clone(), task));
        }
    }
}

/// Returns whether a space is on its first home, and has got no files from a copy, a backup or a deleted space.
fn began_empty(space: &Space, predecessor: Option<Id<Space>>) -> bool {
    space.placement.term <= 1 && space.fill == Fill::default() && predecessor.is_none()
}

/// Stores each report once. A gate's output begins with the earlier ones, whose number the gate limits.
async fn follow(
    gates: &dyn Gates,
    instance: &Instance,
    journals: &Journals,
    space: Id<Space>,
    about: &Line,
) {
    let stored = journals.read(space).await.unwrap_or_default();
    let mut known: HashSet<_> = stored.into_iter().map(|line| line.id).collect();
    loop {
        let mut reports = gates.reports(instance);
        while let Some(output) = reports.next().await {
            if let Some(line) = about.with_report(&output).filter(|line| known.insert(line.id)) {
                journals.add(space, line);
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use knot_core::model::{Placement, SnapshotRef, Source};

    use super::*;

    #[test]
    fn files_from_elsewhere_confirm_no_starting_commit() {
        let [first, later] = [1, 2].map(|term| Placement { term, ..Placement::default() });
        let new = Space { placement: first, ..Space::default() };
        assert!(began_empty(&new, None));
        assert!(!began_empty(&new, Some(Id::default())));
        assert!(!began_empty(&Space { placement: later, ..Space::default() }, None));
        for source in [Source::Copy, Source::Snapshot(SnapshotRef::default())] {
            let filled = Space { fill: Fill { placement: first, source }, ..new.clone() };
            assert!(!began_empty(&filled, None));
        }
    }
}
