//! Chooses ports for the servers: the previous ones, the defaults, or the next free ones.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
};

use super::Error;

const HTTP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 3_000);
/// Containers reach the servers at the gateway of their network, not on loopback.
const QUIC: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7_300);
const SSH: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2_222);
/// Number of ports to try.
const MAX_ATTEMPTS: u16 = 1_000;

/// Hands out addresses of this machine, each of them once.
#[derive(Debug)]
pub(super) struct Ports {
    /// Address that the user chose. The servers get exactly this port and the following ones, or
    /// `dev` fails.
    chosen: Option<SocketAddr>,
    /// The next QUIC address, if the user chose the first one.
    chosen_quic: Option<SocketAddr>,
    next_http: SocketAddr,
    next_quic: SocketAddr,
    next_ssh: SocketAddr,
    taken: BTreeSet<SocketAddr>,
}

impl Ports {
    pub(super) fn new(chosen: Option<SocketAddr>, chosen_quic: Option<SocketAddr>) -> Self {
        Self {
            chosen,
            chosen_quic,
            next_http: chosen.unwrap_or(HTTP),
            next_quic: QUIC,
            next_ssh: SSH,
            taken: BTreeSet::new(),
        }
    }

    /// Returns an HTTP address. If the user chose one, that is the next in order; otherwise the
    /// server's previous address if it is free, or the next free one.
    pub(super) fn http(&mut self, before: Option<SocketAddr>) -> Result<SocketAddr, Error> {
        if self.chosen.is_some() {
            let address = self.next_http;
            self.next_http = after(address).ok_or(Error::NoPort(address))?;
            return if is_free_tcp(address) {
                Ok(address)
            } else {
                Err(Error::AddressTaken(address))
            };
        }
        let found = find(before, &mut self.next_http, &self.taken, is_free_tcp)?;
        self.taken.insert(found);
        Ok(found)
    }

    /// Returns a QUIC address. If the user chose one, that is the next in order; otherwise it has the
    /// previous port if that is free, or the next free one.
    pub(super) fn quic(&mut self, before: Option<u16>) -> Result<SocketAddr, Error> {
        if let Some(address) = self.chosen_quic {
            self.chosen_quic = after(address);
            return Ok(address);
        }
        let before = before.map(|port| SocketAddr::new(QUIC.ip(), port));
        find(before, &mut self.next_quic, &BTreeSet::new(), is_free_udp)
    }
}

impl Ports {
    /// Returns an address for the SSH gateway: the previous one if it is free, or the next free
    /// one.
    pub(super) fn ssh(&mut self, before: Option<SocketAddr>) -> Result<SocketAddr, Error> {
        let found = find(before, &mut self.next_ssh, &self.taken, is_free_tcp)?;
        self.taken.insert(found);
        Ok(found)
    }
}

fn find(
    before: Option<SocketAddr>,
    next: &mut SocketAddr,
    taken: &BTreeSet<SocketAddr>,
    is_free: impl Fn(SocketAddr) -> bool,
) -> Result<SocketAddr, Error> {
    if let Some(before) = before.filter(|address| !taken.contains(address) && is_free(*address)) {
        return Ok(before);
    }
    let from = *next;
    for _ in 0..MAX_ATTEMPTS {
        let address = *next;
        *next = after(address).ok_or(Error::NoPort(from))?;
        if !taken.contains(&address) && is_free(address) {
            return Ok(address);
        }
    }
    Err(Error::NoPort(from))
}

fn after(address: SocketAddr) -> Option<SocketAddr> {
    Some(SocketAddr::new(address.ip(), address.port().checked_add(1)?))
}

fn is_free_tcp(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

fn is_free_udp(address: SocketAddr) -> bool {
    UdpSocket::bind(address).is_ok()
}
