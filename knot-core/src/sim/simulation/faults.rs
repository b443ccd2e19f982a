//! Faults of links, servers, disks and clocks.

use std::sync::Arc;

use super::{Backup, Event, PROBE_INTERVAL, Simulation, TICK_INTERVAL, Watcher};
use crate::{
    clock::Timestamp,
    doc::history::History,
    id::DocId,
    replica::{Core, Replica},
    schema::Schema,
    sim::{Failure, Fault, network::pair},
    store::Store as _,
};

impl Simulation {
    /// Partitions the network into groups. A server in none of them is isolated.
    pub fn partition(&mut self, groups: &[&[usize]]) {
        self.links.cut(self.servers.len(), groups);
        for pair in self.pairs() {
            if self.links.is_cut(pair) {
                self.drop_link(pair);
            } else {
                self.plan_connect(pair);
            }
        }
    }

    /// Ends all partitions.
    pub fn heal(&mut self) {
        self.links.heal();
        self.pairs().into_iter().for_each(|pair| self.plan_connect(pair));
    }

    /// Breaks the connection between two servers, which then reconnect.
    pub fn break_link(&mut self, a: usize, b: usize) {
        self.drop_link(pair(a, b));
        self.plan_connect(pair(a, b));
    }

    /// Kills a server. Uncommitted data is lost.
    pub fn crash(&mut self, at: usize) {
        let Some(server) = self.servers.get_mut(at) else { return };
        server.incarnation += 1;
        server.core = None;
        server.watcher = None;
        server.inbox.clear();
        server.stepping = false;
        server.wake = None;
        server.publishing.clear();
        server.deleting.clear();
        server.fallbacks.clear();
        server.batches.clear();
        server.durable.clear();
        server.disk.mend();
        self.live.crashed(server.id);
        self.links.reset_server(at);
        for peer in (0..self.servers.len()).filter(|peer| *peer != at) {
            self.drop_link(pair(at, peer));
        }
    }

    /// Starts a server that is not running.
    ///
    /// # Errors
    /// Fails if its store cannot be opened.
    pub fn start(&mut self, at: usize) -> Result<(), Failure> {
        let seed = self.random();
        let (now, wall, layering) = (self.now, Timestamp(self.wall(at)), self.layering);
        let Some(server) = self.servers.get_mut(at).filter(|server| server.core.is_none()) else {
            return Ok(());
        };
        let (schema, disk) = (Schema::clone(&server.schema), Box::new(server.disk.clone()));
        let mut core = Core::open(server.id, schema.clone(), disk, seed, wall, layering)
            .map_err(|error| Failure::new(format!("cannot start server {at}: {error}")))?;
        if let Some(direct) = self.direct {
            core.set_direct(direct);
        }
        let replica = Replica::reader(server.id, core.run(), schema, core.shown());
        let watcher = server.watcher.insert(Watcher::new(replica));
        self.indexed.iter().for_each(|indexed| watcher.add_index(*indexed));
        server.core = Some(core);
        server.incarnation += 1;
        server.began = now;
        let incarnation = server.incarnation;
        let first = self.up_to(TICK_INTERVAL);
        self.plan(first, Event::Tick { at, incarnation });
        let first = self.up_to(PROBE_INTERVAL);
        self.plan(first, Event::Probe { at, incarnation });
        for peer in (0..self.servers.len()).filter(|peer| *peer != at) {
            self.plan_connect(pair(at, peer));
        }
        Ok(())
    }

    /// Restarts a server with another schema, as an upgrade does.
    ///
    /// # Errors
    /// The same as for [`Simulation::start`].
    pub fn upgrade(&mut self, at: usize, schema: Schema) -> Result<(), Failure> {
        self.crash(at);
        if let Some(server) = self.servers.get_mut(at) {
            server.schema = Arc::new(schema);
        }
        self.start(at)
    }

    /// Lets the documents of all servers leave memory, as in a cluster with many documents.
    pub(in crate::sim) fn empty_caches(&mut self) {
        self.servers
            .iter_mut()
            .filter_map(|server| server.core.as_mut())
            .for_each(Core::empty_cache);
    }

    /// Makes a server's next commit fail.
    pub fn fail_next_commit(&mut self, at: usize, fault: Fault) {
        if let Some(server) = self.servers.get(at) {
            server.disk.fail_next(fault);
        }
    }

    /// Makes all commits of a server fail, like a full disk, until [`Simulation::settle`] is called
    /// or the server crashes.
    pub fn fill_disk(&mut self, at: usize) {
        if let Some(server) = self.servers.get(at) {
            server.disk.fill();
        }
    }

    /// Copies a server's disk.
    pub fn backup(&self, at: usize) -> Option<Backup> {
        let image = self.servers.get(at)?.disk.image();
        Some(Backup { image, holdings: self.oracle.holdings(at)?.clone() })
    }

    /// Replaces a server's disk with a copy, and restarts the server.
    ///
    /// # Errors
    /// The same as for [`Simulation::start`].
    pub fn restore(&mut self, at: usize, backup: Backup) -> Result<(), Failure> {
        self.crash(at);
        let Some(server) = self.servers.get(at) else { return Ok(()) };
        server.disk.replace(backup.image);
        self.had_restore = true;
        self.oracle.replaced(at, server.id, backup.holdings);
        self.start(at)
    }

    /// Kills a server, damages one of its stored changes, and starts it again.
    ///
    /// # Errors
    /// Fails if there is no such document, and for the same reasons as [`Simulation::start`].
    pub fn damage(&mut self, at: usize, doc: impl Into<DocId>, number: u32) -> Result<(), Failure> {
        self.crash(at);
        let Some(server) = self.servers.get(at) else { return Ok(()) };
        server.disk.damage(doc.into(), number).map_err(|error| Failure::new(error.to_string()))?;
        self.start(at)
    }

    /// Returns a document's history as stored on a server's disk, or `None` if the disk has none.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn history(&self, at: usize, doc: impl Into<DocId>) -> Result<Option<History>, Failure> {
        let Some(server) = self.servers.get(at) else { return Ok(None) };
        let stored = server.disk.image().load(doc.into(), true);
        let history = History::read(&stored.map_err(|error| Failure::new(error.to_string()))?);
        Ok((!history.is_empty()).then_some(history))
    }

    /// Kills a server, damages the stored chunk of a layer, and starts it again.
    ///
    /// # Errors
    /// The same as for [`Simulation::start`].
    pub fn damage_chunk(
        &mut self,
        at: usize,
        doc: impl Into<DocId>,
        layer: u32,
    ) -> Result<(), Failure> {
        self.crash(at);
        let Some(server) = self.servers.get(at) else { return Ok(()) };
        let damaged = server.disk.damage_chunk(doc.into(), layer);
        damaged.map_err(|error| Failure::new(error.to_string()))?;
        self.start(at)
    }
}
