//! The names of servers and spaces in reports on keepers.

use knot_core::{
    id::ServerId,
    model::{Server, Space},
    replica::Replica,
};

/// Returns the servers that have joined, sorted by name.
pub(super) fn members(replica: &Replica) -> Vec<(ServerId, String)> {
    let mut servers = replica.list::<Server>();
    servers.retain(|server| server.key.is_some());
    servers.sort_by(|a, b| a.name.cmp(&b.name));
    servers.iter().map(|server| (ServerId(server.id().uuid()), server.name.clone())).collect()
}

/// Returns `OWNER/SPACE`, since the spaces of different users can have the same name.
pub(super) fn full_name(replica: &Replica, space: &Space) -> String {
    match replica.name_of(space.owner().into()) {
        Some(owner) => format!("{owner}/{}", space.name),
        None => space.name.clone(),
    }
}
