//! Compares the tables in which a server lists its links, for simulations.

use std::collections::{BTreeMap, BTreeSet};

use super::{Net, tls::key_of};
use crate::{id::Id, model::Server};

impl Net {
    /// Checks that only members are linked, each with a key that its document accepts, and that the
    /// links, their statuses, the replica and SWIM list the same peers.
    pub(crate) async fn check_links(&self) -> Result<(), String> {
        let shared = &self.shared;
        let (replica, swim) = (shared.replica.peers().await, shared.swim.runs().await);
        let mut runs = BTreeMap::new();
        for link in shared.links.others(shared.identity.server) {
            let peer = link.hello.server;
            let Some(server) = shared.replica.get(Id::<Server>::from_uuid(peer.0)) else {
                return Err(format!("{peer} is linked, but is not a member"));
            };
            if !key_of(&link.connection).is_some_and(|key| server.accepted().contains(&key)) {
                return Err(format!("{peer} is linked with a key that is not accepted"));
            }
            if shared.refused_by.borrow().contains(&peer) {
                return Err(format!("{peer} is linked, but counts as rejecting this server"));
            }
            runs.insert(peer, link.hello.run);
        }
        let (statuses, members) = (shared.links.watch().borrow().clone(), shared.peers());
        if !statuses.keys().eq(members.keys()) {
            return Err(format!("the members are {members:?}, but the statuses {statuses:?}"));
        }
        let linked: BTreeSet<_> = runs.keys().copied().collect();
        if !statuses.iter().filter(|(_, status)| status.linked).map(|(peer, _)| peer).eq(&linked) {
            return Err(format!("the links are {linked:?}, but the statuses {statuses:?}"));
        }
        if replica != linked {
            return Err(format!("the links are {linked:?}, but the replica has {replica:?}"));
        }
        if swim != runs {
            return Err(format!("the linked runs are {runs:?}, but SWIM has {swim:?}"));
        }
        Ok(())
    }
}
