//! The end of a schedule: ends all faults, waits until the replicas are equal, and checks them.

use std::time::Duration;

use super::Simulation;
use crate::{
    id::DocId,
    replica::{Core, CoreInput as Input},
    sim::{Failure, fresh_replica},
};

/// How long replicas may take to become equal after all faults have ended.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long replicas must then stay equal.
const STABLE_PERIOD: Duration = Duration::from_millis(2_500);

impl Simulation {
    /// Ends all faults and partitions, starts all servers, and runs until all replicas are equal
    /// and stay so. Then checks their state. Returns how long they took to become equal.
    ///
    /// # Errors
    /// Fails if the replicas do not become equal, or if their final state is wrong.
    pub fn settle(&mut self) -> Result<Duration, Failure> {
        self.settle_for(STABLE_PERIOD)
    }

    /// Like [`Simulation::settle`], with another time for which the replicas must stay equal.
    pub(in crate::sim) fn settle_for(&mut self, stable: Duration) -> Result<Duration, Failure> {
        let took = self.become_equal(stable)?;
        // Two versions can merge a new field differently.
        if self.finish_upgrade()? {
            self.become_equal(stable)?;
        }
        for watcher in self.servers.iter_mut().filter_map(|server| server.watcher.as_mut()) {
            watcher.check_final().map_err(|failure| failure.at(self.now))?;
        }
        let checked = self.check_final().and_then(|()| self.settle_observers());
        checked.map(|()| took).map_err(|failure| failure.at(self.now))
    }

    fn become_equal(&mut self, stable: Duration) -> Result<Duration, Failure> {
        let began = self.now;
        self.links.set_lossless(true);
        self.heal();
        for at in 0..self.servers.len() {
            if let Some(server) = self.servers.get(at) {
                server.disk.mend();
            }
            self.start(at)?;
        }
        let (mut equal_since, bound) = (None, CONVERGENCE_TIMEOUT + self.live.longest_grace());
        while equal_since.is_none_or(|since| self.now < since + stable) {
            self.run(Duration::from_millis(100))?;
            if self.is_converged() && self.outdated_live_entry().is_none() {
                equal_since.get_or_insert(self.now);
            } else if equal_since.take().is_none() && self.now > began + bound {
                if let Some((at, subject)) = self.outdated_live_entry() {
                    let message =
                        format!("on server {at}, the live entry {subject} stays outdated");
                    return Err(Failure::new(message).at(self.now));
                }
                let roots: Vec<_> = self.cores().map(|(at, core)| (at, core.root())).collect();
                let deleted: Vec<_> = self.cores().map(|(_, core)| core.deleted_heads()).collect();
                let message = format!("the replicas did not become equal: {roots:?}, {deleted:?}");
                return Err(Failure::new(message).at(self.now));
            }
        }
        self.links.set_lossless(false);
        Ok(equal_since.unwrap_or(self.now).saturating_sub(began))
    }

    /// Returns whether all servers are running, linked and equal, with nothing in their inboxes but
    /// messages and ticks.
    fn is_converged(&self) -> bool {
        let idle = self.servers.iter().all(|server| {
            server.core.is_some()
                && !server
                    .inbox
                    .iter()
                    .any(|input| !matches!(input, Input::Tick(_) | Input::Message(..)))
        });
        let linked = self.pairs().iter().all(|pair| self.links.is_alive(*pair));
        let mut roots = self.cores().map(|(_, core)| core.root());
        let first = roots.next();
        idle && linked && roots.all(|root| Some(root) == first) && self.has_equal_deleted_content()
    }

    /// Returns a server that does not show the current state of a live entry, and the entry's subject.
    fn outdated_live_entry(&self) -> Option<(usize, DocId)> {
        let mut servers = self.servers.iter().enumerate();
        servers.find_map(|(at, server)| {
            Some((at, self.live.outdated(server.watcher.as_ref()?.replica())?))
        })
    }

    /// Returns whether all servers have the same changes of deleted documents. The roots leave these out.
    fn has_equal_deleted_content(&self) -> bool {
        let all: Vec<_> = self.cores().map(|(_, core)| core.deleted_heads()).collect();
        all.iter().flatten().all(|(doc, heads)| {
            all.iter()
                .all(|other| other.get(doc).map_or_else(|| self.may_lack(*doc), |one| one == heads))
        })
    }

    /// Returns whether a server may lack the content of a deleted document that others have. It does not fetch one
    /// that it takes for purged, and each server purges at its own time.
    fn may_lack(&self, doc: DocId) -> bool {
        self.had_wrong_clock
            || self.cores().any(|(_, core)| core.is_past_retention(doc))
            || self.servers.iter().any(|one| one.schema.retentions().contains_key(&doc.kind))
    }

    fn check_final(&mut self) -> Result<(), Failure> {
        let mut snapshots: Vec<_> = self.cores().map(|(at, core)| (at, core.snapshot())).collect();
        let all: Vec<_> = self.cores().map(|(_, core)| core.deleted_heads()).collect();
        let is_everywhere = |doc: &DocId| all.iter().all(|heads| heads.contains_key(doc));
        for (_, snapshot) in &mut snapshots {
            snapshot.deleted.retain(|doc, _| is_everywhere(doc) || !self.may_lack(*doc));
        }
        let mut snapshots = snapshots.into_iter();
        let Some((_, first)) = snapshots.next() else { return Ok(()) };
        for (at, snapshot) in snapshots {
            if snapshot != first {
                let message = format!("servers 0 and {at} differ: {first:#?} and {snapshot:#?}");
                return Err(Failure::new(message));
            }
        }
        for server in &self.servers {
            let Some(core) = &server.core else { continue };
            self.loaded.check_final(core, &server.schema, server.id, &server.disk)?;
        }
        if let Some(server) = self.servers.first()
            && let Some(core) = &server.core
        {
            fresh_replica::check(core, &server.schema, server.id, &server.disk)?;
        }
        self.oracle.check_final(&first.documents, &first.tombstones, &first.records)?;
        self.oracle.check_deleted(&first.deleted)
    }

    fn cores(&self) -> impl Iterator<Item = (usize, &Core)> {
        let servers = self.servers.iter().enumerate();
        servers.filter_map(|(at, server)| Some((at, server.core.as_ref()?)))
    }
}
