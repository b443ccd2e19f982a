//! Other addresses to try if a server does not reply at its listed one: those of its host name, and
//! the one that the space's home has left in a file.
//!
//! Programs in the space may control both sources. That gains them nothing, because the agent accepts
//! only the server's listed keys at any address.

use std::{
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
};

use knot_protocol::agent::{ADDRESSES_PATH, ADDRESSES_VARIABLE, NewAddresses, ServerAddress};
use tokio::{fs, io::AsyncReadExt as _};
use uuid::Uuid;

use crate::dns;

/// The first argument of a second agent, which a home runs if the engine cannot write the file itself.
/// The next argument is the file's content.
pub const STORE: &str = "--store-addresses";

/// Maximum number of bytes to read from the file.
const MAX_FILE_SIZE: u64 = 256 << 10;
/// Maximum number of a host name's addresses to try.
const MAX_ADDRESSES: usize = 4;

/// Adapts a list to the network of a user, which usually lacks IPv6. The home is then reached at `host`, the network's
/// gateway. Other servers with only IPv6 are left out, because dialling them would delay that link.
pub(crate) fn replace_ipv6(
    servers: &mut Vec<ServerAddress>,
    home: Uuid,
    host: IpAddr,
    has_route: impl Fn(SocketAddr) -> bool,
) {
    servers.retain_mut(|server| {
        let is_usable = server.address.is_ipv4() || has_route(server.address);
        if !is_usable && server.id == home {
            server.address.set_ip(host);
        }
        is_usable || server.id == home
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

/// Writes the first argument into the home's file.
pub fn store(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (path, content) = (path(), arguments.next().unwrap_or_default());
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
    let is_local = |address: SocketAddr| {
        let ip = address.ip().to_canonical();
        ip.is_loopback() || ip.is_unspecified()
    };
    address != server.address && (is_local(server.address) || !is_local(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ipv6_the_home_is_reached_at_the_gateway() {
        let server = |id: u128, address: &str| ServerAddress {
            id: Uuid::from_u128(id),
            zone: String::new(),
            address: address.parse().unwrap(),
            keys: Vec::new(),
            host_name: None,
        };
        let listed = [server(1, "[fd00::1]:1"), server(2, "[fd00::2]:2"), server(3, "10.0.0.3:3")];
        let (mut servers, gateway) = (listed.to_vec(), IpAddr::from([198, 19, 0, 1]));
        replace_ipv6(&mut servers, listed[1].id, gateway, |_| true);
        assert_eq!(servers, listed);
        replace_ipv6(&mut servers, listed[1].id, gateway, |_| false);
        assert_eq!(servers, [server(2, "198.19.0.1:2"), server(3, "10.0.0.3:3")]);
    }
}
