//! The current addresses and keys of the members, for agents and joining servers.

use std::net::SocketAddr;

use tokio::sync::watch;

use super::reach::resolve;
use crate::{agent::ServerAddress, model::Server, replica::Replica, schema::Entity as _};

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
        if let Some(address) = preferred(resolved) {
            let (id, zone) = (server.id().uuid(), server.zone.clone());
            let host_name = host_name(&server.quic).map(str::to_owned);
            servers.push(ServerAddress { id, zone, address, keys, host_name });
        }
    }
    servers
}

/// Publishes the addresses of all members after each change, for the connected agents.
pub(super) async fn publish(replica: Replica, published: watch::Sender<Vec<ServerAddress>>) {
    let mut changes = replica.watch(&[Server::KIND]).relaxed();
    loop {
        let servers = server_addresses(&replica).await;
        published.send_if_modified(|known| {
            let changed = *known != servers;
            *known = servers;
            changed
        });
        changes.next().await;
    }
}

/// Returns the address that most agents reach. The networks of containers have only IPv4, as have servers of 0.2.0.
fn preferred(addresses: Vec<SocketAddr>) -> Option<SocketAddr> {
    addresses.into_iter().min_by_key(|one| {
        let is_link_local = matches!(one, SocketAddr::V6(one) if one.ip().is_unicast_link_local());
        (is_link_local, one.ip().is_loopback(), one.is_ipv6())
    })
}

/// Returns the host of `HOST:PORT`, unless it is an IP address.
fn host_name(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    address.parse::<SocketAddr>().is_err().then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_get_the_address_that_containers_reach() {
        let mut worst_first: Vec<SocketAddr> = Vec::new();
        for text in ["[fe80::1%2]:1", "[::1]:1", "127.0.1.1:1", "[fd00::1]:1", "10.0.0.1:1"] {
            worst_first.push(text.parse().unwrap());
            assert_eq!(preferred(worst_first.clone()).unwrap().to_string(), text);
        }
    }
}
