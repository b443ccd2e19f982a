//! Waits for the services of a space, which its home starts after the space itself.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    time::Duration,
};

use knot_protocol::agent::workspace::{DEPENDENCIES_PATH, ServicePorts};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{hosts, listeners, neighbours};

/// How long the home may take. It has shorter limits of its own, and reports what has failed.
const HOME_LIMIT: Duration = Duration::from_secs(3_600);
/// How long services may take to listen.
const PORTS_LIMIT: Duration = Duration::from_secs(30);
/// How often to check.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How often to look for a new announcement.
const RESTARTS_INTERVAL: Duration = Duration::from_secs(2);

/// Waits until the services that the container depends on are ready, or have failed.
pub(super) async fn dependencies() {
    let ready = async {
        while !fs::metadata(DEPENDENCIES_PATH).is_ok_and(|file| file.len() > 0) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(HOME_LIMIT, ready).await.is_ok() {
        // The saved image must not have it.
        let _ = fs::remove_file(DEPENDENCIES_PATH);
    }
}

/// Waits until the home has started the services, and returns their ports. From then on, `report` gets the services
/// of undeclared ports.
pub(super) async fn started(
    report: impl Fn(BTreeMap<u16, String>) + Send + 'static,
) -> ServicePorts {
    let started = async move {
        loop {
            if let Some(ports) = neighbours::OF_SPACE.read() {
                tokio::spawn(follow(report));
                return ports;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(HOME_LIMIT, started).await.unwrap_or_default()
}

/// Connects to the attendants of restarted services, also if nobody opens their ports, and reports undeclared ports.
async fn follow(report: impl Fn(BTreeMap<u16, String>)) {
    loop {
        timeout(RESTARTS_INTERVAL, neighbours::LOOKED.notified()).await.ok();
        if let Some(all) = neighbours::OF_SPACE.get() {
            report(all.port_owners());
        }
    }
}

/// Waits until each service listens on one of its ports. Many databases have no health check, or pass it
/// while they still initialise their files.
pub(super) async fn listening(services: &ServicePorts) {
    let listening = async {
        for (name, ports) in services.iter().filter(|(_, ports)| !ports.is_empty()) {
            let address = || hosts::address_of(name).unwrap_or(Ipv4Addr::LOCALHOST.into());
            while address() != hosts::NOWHERE && is_starting(address(), ports).await {
                sleep(POLL_INTERVAL).await;
            }
        }
    };
    if timeout(PORTS_LIMIT, listening).await.is_err() {
        tracing::warn!(
            "a service listens on no port that its image declares: continuing without it"
        );
    }
}

/// Returns whether a service is known to listen on none of its ports.
async fn is_starting(address: IpAddr, ports: &[u16]) -> bool {
    ports_at(address).await.is_some_and(|open| !ports.iter().any(|port| open.contains(port)))
}

/// Returns the ports that listen on an address, without connecting to them.
async fn ports_at(address: IpAddr) -> Option<Vec<u16>> {
    if UdpSocket::bind((address, 0)).is_err() {
        return neighbours::OF_SPACE.get()?.ports_at(address).await;
    }
    // A service that shares the space's address may listen only on loopback.
    let sockets = spawn_blocking(listeners::sockets).await.ok()?;
    Some(sockets.into_iter().map(|(_, at)| at.port()).collect())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_wait_for_a_service_does_not_connect_to_it() {
        let service = TcpListener::bind("127.0.0.1:0").unwrap();
        service.set_nonblocking(true).unwrap();
        let at = service.local_addr().unwrap();
        assert!(is_starting(at.ip(), &[0]).await);
        assert!(!is_starting(at.ip(), &[0, at.port()]).await);
        assert!(service.accept().is_err());
    }
}
