//! The addresses of this machine, for `init`, `join` and `config check`.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    process::Command,
};

use knot_core::net::{families, join};
use knot_server::node::JoinError;
use knot_server_operations::config::{
    Config,
    addresses::{Extent, dialable},
};

use crate::commands::Failure;

/// Fails if a setting leads only to addresses on which the server does not listen. Prints lesser flaws.
pub(crate) async fn check(config: &Config) -> Result<(), Failure> {
    for flaw in config.address_flaws().await {
        if flaw.extent == Extent::Total {
            return Err(Failure(flaw.to_string()));
        }
        eprintln!("Warning: {flaw}");
    }
    Ok(())
}

/// Returns the addresses of a member that the new server can dial. At any other, it would use up its token, and then
/// not get the cluster's data.
pub(crate) fn to_join(config: &Config, member: &[SocketAddr]) -> Result<Vec<SocketAddr>, Failure> {
    dialable(config.quic_listen, member, families::has_route)
        .map_err(|flaw| Failure(flaw.to_string()))
}

/// Explains a failed join. If nobody has responded, it names each address that was tried.
pub(crate) fn join_failure(error: JoinError, tried: &[SocketAddr]) -> Failure {
    let JoinError::Join(join::Error::NoResponse(last)) = error else { return error.into() };
    let all = Vec::from_iter(tried.iter().map(ToString::to_string)).join(" or ");
    let is_one_family = tried.iter().all(|one| one.is_ipv4() == last.is_ipv4());
    let family = if is_one_family { families::name(last) } else { "one of them" };
    Failure(format!(
        "no response from {all}: check the address, that the server is running, that its \
         `quic.listen` includes {family}, and that UDP reaches it"
    ))
}

/// Returns the first address of this machine that a socket on `listen` serves.
pub(crate) fn first(listen: SocketAddr) -> Option<IpAddr> {
    let output = Command::new("hostname").arg("-I").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let [ipv4, ipv6] = ["/proc/net/route", "/proc/net/ipv6_route"]
        .map(|path| fs::read_to_string(path).unwrap_or_default());
    choose(&text, listen, has_only_ipv6_default(&ipv4, &ipv6))
}

fn choose(addresses: &str, listen: SocketAddr, prefers_ipv6: bool) -> Option<IpAddr> {
    let all = addresses.split_whitespace().filter_map(|word| word.parse::<IpAddr>().ok());
    all.filter(|ip| families::includes(listen, SocketAddr::new(*ip, 0)))
        .min_by_key(|ip| ip.is_ipv6() != prefers_ipv6)
}

/// Returns whether only the routing table of IPv6 has a default route. The IPv4 addresses of such a machine
/// usually belong to the bridges of its engine.
fn has_only_ipv6_default(ipv4: &str, ipv6: &str) -> bool {
    let has =
        |line: &str, column: usize, value: &str| line.split_whitespace().nth(column) == Some(value);
    // Linux lists a default route on loopback, which rejects every packet.
    ipv6.lines().any(|line| has(line, 1, "00") && !has(line, 9, "lo"))
        && !ipv4.lines().any(|line| has(line, 7, "00000000"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_is_advertised_unless_only_ipv6_leads_out() {
        let (bridge, default) =
            ("docker0 000011AC 0 1 0 0 0 0000FFFF", "eth0 0 1 3 0 0 0 00000000");
        for (addresses, ipv4, device, expected) in [
            ("172.17.0.1 fd00::1", bridge, "eth0", "fd00::1"),
            ("10.0.0.1 172.17.0.1 fd00::1", default, "eth0", "10.0.0.1"),
            ("10.0.0.1 fd00::1", bridge, "lo", "10.0.0.1"),
            ("fd00::1", "", "lo", "fd00::1"),
        ] {
            let prefers_ipv6 =
                has_only_ipv6_default(ipv4, &format!("0 00 0 00 0 0 0 0 0 {device}"));
            let chosen = choose(addresses, "[::]:1".parse().unwrap(), prefers_ipv6);
            assert_eq!(chosen.unwrap().to_string(), expected);
        }
        assert_eq!(choose("fd00::1", "0.0.0.0:1".parse().unwrap(), true), None);
    }
}
