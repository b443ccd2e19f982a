//! The possible addresses of a server: the listed ones, those of its host name, and the one that the space's
//! home has left in a file.
//!
//! Programs in the space may control the last two sources. That gains them nothing, because the agent accepts
//! only the server's listed keys at any address.

use std::{
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
};

use knot_protocol::agent::{
    ADDRESSES_PATH, ADDRESSES_VARIABLE, MAX_CANDIDATES, NewAddresses, ServerAddress,
};
use tokio::{fs, io::AsyncReadExt as _};

use crate::dns;

/// The first argument of a second agent, which a home runs if the engine cannot write the file itself.
/// The next arguments are the parts of the file's content.
pub const STORE: &str = "--store-addresses";

/// Maximum number of bytes to read from the file.
const MAX_FILE_SIZE: u64 = 256 << 10;
/// Maximum number of a host name's addresses to try.
const MAX_ADDRESSES: usize = 4;

/// Adapts a list of servers to this space. `home` is the first entry of the launch settings, and `host` the gateway
/// of the container's network, if knot has created that.
///
/// Such a network usually lacks IPv6. A server without a usable address is left out, because dialling it would delay
/// the other links.
pub(crate) fn adapt(
    servers: &mut Vec<ServerAddress>,
    home: Option<&ServerAddress>,
    host: Option<IpAddr>,
    has_route: impl Fn(SocketAddr) -> bool,
) {
    for server in servers.iter_mut() {
        server.candidates = match home.filter(|home| home.id == server.id) {
            // Only the home knows its own socket, and the list may come from another server.
            Some(home) => {
                [home.candidates.clone(), vec![home.address], server.candidates.clone()].concat()
            }
            None => server.candidates.iter().copied().filter(|one| !is_local(*one)).collect(),
        };
    }
    ServerAddress::replace_loopback(servers, host);
    servers.retain_mut(|server| {
        let mut usable = Vec::new();
        for one in [server.address].into_iter().chain(server.candidates.drain(..)) {
            if !usable.contains(&one) && (host.is_none() || one.is_ipv4() || has_route(one)) {
                usable.push(one);
            }
        }
        let mut usable = usable.into_iter().take(MAX_CANDIDATES.into());
        let Some(first) = usable.next() else { return false };
        (server.address, server.candidates) = (first, usable.collect());
        true
    });
}

/// Returns the other addresses of a server's host name.
pub(crate) async fn by_name(server: &ServerAddress) -> Vec<SocketAddr> {
    let Some(name) = &server.host_name else { return Vec::new() };
    let found = dns::resolve(name).await.unwrap_or_default().into_iter();
    let found = found.map(|ip| SocketAddr::new(ip, server.address.port()));
    found.filter(|address| is_other(server, *address)).take(MAX_ADDRESSES).collect()
}

/// Returns the server's address in the home's file, if that is another one.
pub(crate) async fn from_home(server: &ServerAddress) -> Option<SocketAddr> {
    let path = path();
    // Opening a named pipe would block a thread for ever.
    fs::metadata(&path).await.ok().filter(std::fs::Metadata::is_file)?;
    let mut text = Vec::new();
    fs::File::open(&path).await.ok()?.take(MAX_FILE_SIZE).read_to_end(&mut text).await.ok()?;
    let addresses: NewAddresses = serde_json::from_slice(&text).ok()?;
    addresses.get(&server.id).copied().filter(|address| is_other(server, *address))
}

/// Writes the arguments into the home's file.
pub fn store(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (path, content) = (path(), arguments.collect::<OsString>());
    if let Err(error) = std::fs::write(&path, content.as_encoded_bytes()) {
        eprintln!("knot-agent: cannot write {}: {error}", path.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn path() -> PathBuf {
    std::env::var_os(ADDRESSES_VARIABLE).map_or(ADDRESSES_PATH.into(), PathBuf::from)
}

/// Returns whether an address is worth trying. The agent's socket may reach the loopback interface of
/// the machine, which a name in the space must not lead to.
fn is_other(server: &ServerAddress, address: SocketAddr) -> bool {
    // A server with a name is listed on loopback only for want of a better address.
    let is_its_port = server.host_name.is_none() || address.port() == server.address.port();
    address != server.address && (!is_local(address) || (is_local(server.address) && is_its_port))
}

fn is_local(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    ip.is_loopback() || ip.is_unspecified()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const GATEWAY: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(198, 19, 0, 1)));

    fn server(id: u128, addresses: &str) -> ServerAddress {
        let mut all = addresses.split(' ').map(|one| one.parse::<SocketAddr>().unwrap());
        ServerAddress {
            id: Uuid::from_u128(id),
            zone: String::new(),
            address: all.next().unwrap(),
            keys: Vec::new(),
            host_name: None,
            candidates: all.collect(),
        }
    }

    #[test]
    fn only_the_home_is_tried_at_the_gateway_whoever_sends_the_list() {
        let home = server(1, "10.0.0.1:9 127.0.0.1:7");
        for (host, expected) in
            [(GATEWAY, "10.0.0.1:9 198.19.0.1:7"), (None, "10.0.0.1:9 127.0.0.1:7")]
        {
            let mut servers =
                vec![server(2, "10.0.0.2:9 127.0.0.1:7 192.168.0.2:7"), server(1, "10.0.0.1:9")];
            adapt(&mut servers, Some(&home), host, |_| true);
            assert_eq!(servers, [server(2, "10.0.0.2:9 192.168.0.2:7"), server(1, expected)]);
        }
    }

    #[test]
    fn addresses_without_a_route_are_left_out() {
        let home = server(1, "[fd00::1]:9 127.0.0.1:7");
        let mut servers =
            vec![home.clone(), server(2, "[fd00::2]:9"), server(3, "[fd00::3]:9 10.0.0.3:9")];
        adapt(&mut servers, Some(&home), GATEWAY, |_| false);
        assert_eq!(servers, [server(1, "198.19.0.1:7"), server(3, "10.0.0.3:9")]);
    }
}
