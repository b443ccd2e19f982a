//! The neighbours that the home has last announced. It announces them again after the restart of a service.

use std::{fs, sync::Arc};

use knot_protocol::agent::workspace::{ANNOUNCEMENT_PATH, SERVICES_PATH, ServicePorts};
use parking_lot::Mutex;

use super::{Neighbourhood, Neighbours};

/// The last announcement, and its neighbours.
pub(crate) struct Current(Mutex<Option<(Vec<u8>, Arc<Neighbours>)>>);

impl Current {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the neighbours, once the first announcement has been [read](Self::read). A port of a restarted service
    /// must open at once, so this looks for a newer one.
    pub(crate) fn get(&self) -> Option<Arc<Neighbours>> {
        let is_announced = self.0.lock().is_some();
        if is_announced {
            self.read();
        }
        self.0.lock().as_ref().map(|(_, all)| Arc::clone(all))
    }

    /// Takes up a new announcement, and returns the ports in it.
    pub(crate) fn read(&self) -> Option<ServicePorts> {
        let mut current = self.0.lock();
        let json = fs::read(ANNOUNCEMENT_PATH).or_else(|_| fs::read(SERVICES_PATH)).ok()?;
        let (ports, apart) = announcement(&json).ok()?;
        // No saved image may have that file. An agent that is not root cannot remove it, but is never saved.
        let _ = fs::remove_file(SERVICES_PATH);
        if current.as_ref().is_some_and(|(last, _)| *last == json) {
            return None;
        }
        let all = Neighbours::succeed(current.as_ref().map(|(_, all)| &**all), apart);
        if current.is_none() {
            tokio::spawn(all.names.changes().apply_here());
        }
        *current = Some((json, all));
        Some(ports)
    }
}

/// Reads the ports of the services. If some have addresses of their own, the home writes a pair.
fn announcement(json: &[u8]) -> serde_json::Result<(ServicePorts, Neighbourhood)> {
    let plain = serde_json::from_slice::<ServicePorts>(json);
    plain.map(|ports| (ports, Neighbourhood::default())).or_else(|_| serde_json::from_slice(json))
}
