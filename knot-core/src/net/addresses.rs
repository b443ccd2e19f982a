//! The current addresses and keys of the members, for agents and joining servers.

use std::net::SocketAddr;

use super::reach::resolve;
use crate::{agent::ServerAddress, model::Server, replica::Replica};

/// Returns the address and keys of every member whose address resolves.
pub async fn server_addresses(replica: &Replica) -> Vec<ServerAddress> {
    let mut servers = Vec::new();
    for server in replica.list::<Server>() {
        let keys: Vec<_> = server.accepted().into_iter().collect();
        if keys.is_empty() {
            continue;
        }
        let Ok(resolved) = resolve(&server.quic).await else {
            tracing::warn!(
                server = %server.name, address = %server.quic,
                "server address does not resolve"
            );
            continue;
        };
        // Agents find the other addresses by the host name.
        if let Some(&address) = resolved.first() {
            let (id, zone) = (server.id().uuid(), server.zone.clone());
            let host_name = host_name(&server.quic).map(str::to_owned);
            servers.push(ServerAddress { id, zone, address, keys, host_name });
        }
    }
    servers
}

/// Returns the host of `HOST:PORT`, unless it is an IP address.
fn host_name(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    address.parse::<SocketAddr>().is_err().then_some(host)
}
