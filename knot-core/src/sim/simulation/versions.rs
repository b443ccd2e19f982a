//! Servers that run two versions of the types.

use std::sync::Arc;

use super::Simulation;
use crate::{schema::Schema, sim::Failure};

impl Simulation {
    /// Restarts the servers with even numbers with an earlier version than the one that all have now.
    pub(in crate::sim) fn mix_versions(&mut self, earlier: Schema) -> Result<(), Failure> {
        let later = self.servers.first().map(|server| Arc::clone(&server.schema));
        self.versions = later.map(|later| [Arc::new(earlier), later]);
        (0..self.servers.len()).step_by(2).try_for_each(|at| self.switch_version(at))
    }

    /// Restarts a server with the version that it does not run.
    pub(super) fn switch_version(&mut self, at: usize) -> Result<(), Failure> {
        let Some([earlier, later]) = self.versions.clone() else { return Ok(()) };
        self.crash(at);
        if let Some(server) = self.servers.get_mut(at) {
            server.schema = if Arc::ptr_eq(&server.schema, &later) { earlier } else { later };
        }
        self.start(at)
    }

    /// Gives all servers the later version. Returns whether one of them has restarted.
    pub(super) fn finish_upgrade(&mut self) -> Result<bool, Failure> {
        let Some([earlier, _]) = self.versions.clone() else { return Ok(false) };
        let all = self.servers.iter().enumerate();
        let old = Vec::from_iter(
            all.filter(|(_, one)| Arc::ptr_eq(&one.schema, &earlier)).map(|(at, _)| at),
        );
        old.iter().try_for_each(|at| self.switch_version(*at))?;
        Ok(!old.is_empty())
    }
}
