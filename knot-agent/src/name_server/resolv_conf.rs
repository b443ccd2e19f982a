//! The name servers in `/etc/resolv.conf`.

use std::net::{IpAddr, SocketAddr};

use knot_protocol::agent::workspace::OWN_NAME_SERVER;

use super::PORT;

/// Maximum number of name servers, as in C libraries.
const MAX_SERVERS: usize = 3;

pub(super) fn servers(text: &str) -> Vec<SocketAddr> {
    let addresses = text.lines().filter_map(|line| server_in(line)?.parse::<IpAddr>().ok());
    addresses.take(MAX_SERVERS).map(|address| SocketAddr::new(address, PORT)).collect()
}

/// Returns a file that leads programs to this name server. It should be the only one, because nginx asks all in turn.
pub(super) fn led(text: &str, keeps_others: bool) -> String {
    let mut after = OWN_NAME_SERVER.to_owned();
    for line in text.lines() {
        match server_in(line).filter(|_| !keeps_others) {
            Some(server) => after.extend(["# It forwards to ", server, "\n"]),
            None => after.extend([line, "\n"]),
        }
    }
    after
}

fn server_in(line: &str) -> Option<&str> {
    line.strip_prefix("nameserver")?.split_whitespace().next()
}
