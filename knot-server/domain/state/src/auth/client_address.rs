//! Finds the address of a client behind proxies. Limits and logs need it: without it, all clients of
//! a proxy would share one address.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    str::FromStr,
};

use axum::http::HeaderMap;
use ipnet::IpNet;

/// An IP network, such as `10.0.0.0/8`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// Returns whether the network contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

/// The text is neither an address nor a network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an IP address or a network such as 10.0.0.0/8")]
pub struct ParseNetworkError(String);

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        let parse = || {
            let written = match text.split_once('/') {
                Some((ip, prefix)) => IpNet::new(parse_ip(ip)?, prefix.parse().ok()?).ok()?,
                None => parse_ip(text)?.into(),
            };
            // Clients are compared as IPv4 addresses, so `::ffff:10.0.0.1` must become one too.
            match (written.addr(), written.prefix_len()) {
                (IpAddr::V6(ip), prefix @ 96..) if ip.to_ipv4_mapped().is_some() => {
                    IpNet::new(ip.to_canonical(), prefix - 96).ok()
                }
                _ => Some(written),
            }
        };
        parse().map(Self).ok_or_else(|| ParseNetworkError(text.to_owned()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_single = self.0.prefix_len() == self.0.max_prefix_len();
        if is_single { write!(f, "{}", self.0.addr()) } else { write!(f, "{}", self.0) }
    }
}

/// Returns the address of the client that sent a request. `peer` is the other end of the connection.
///
/// Each proxy appends the address of its own peer to `X-Forwarded-For`. So the client is the last
/// entry that is not one of the `proxies`. Entries before it are worthless: a client can send any.
///
/// Logs, limits and `proxies` see an IPv4 client as `192.0.2.1`, never as `::ffff:192.0.2.1`.
pub fn client_address(peer: IpAddr, headers: &HeaderMap, proxies: &[Network]) -> IpAddr {
    let is_proxy = |address: &IpAddr| proxies.iter().any(|network| network.contains(*address));
    let mut client = peer.to_canonical();
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let mut entries = lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(','));
    while is_proxy(&client)
        && let Some(address) = entries.next().and_then(parse_entry)
    {
        client = address;
    }
    client
}

/// Parses an entry of `X-Forwarded-For`. Some proxies add the port, or brackets around IPv6.
fn parse_entry(entry: &str) -> Option<IpAddr> {
    let entry = entry.trim();
    let with_port = || Some(entry.parse::<SocketAddr>().ok()?.ip());
    Some(parse_ip(entry).or_else(with_port)?.to_canonical())
}

/// Parses an IP address. One of IPv6 may be in brackets.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let in_brackets = || {
        let address: Ipv6Addr = text.strip_prefix('[')?.strip_suffix(']')?.parse().ok()?;
        Some(IpAddr::V6(address))
    };
    text.parse().ok().or_else(in_brackets)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn networks(texts: &[&str]) -> Vec<Network> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_network_may_be_mapped_or_in_brackets() {
        assert_eq!(
            networks(&["::ffff:10.0.0.1", "::ffff:10.0.0.0/104", "[::1]", "[fd00::]/8"]),
            networks(&["10.0.0.1", "10.0.0.0/8", "::1", "fd00::/8"])
        );
    }

    #[test]
    fn networks_contain_the_addresses_with_their_prefix() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"),
            ("10.1.2.3/8", "::ffff:10.0.0.1", "::a00:1"),
            ("192.0.2.7", "192.0.2.7", "192.0.2.6"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("::1", "::1", "127.0.0.1"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::"),
        ] {
            let parsed: Network = network.parse().unwrap();
            assert_eq!(parsed.to_string(), network);
            assert!(parsed.contains(inside.parse().unwrap()), "{network} {inside}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{network} {outside}");
        }
        for text in ["", "/8", "10.0.0.0/", "10.0.0.0/33", "::/129", "10.0.0.0/-1", "localhost"] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let proxies = networks(&["10.0.0.0/8", "::1"]);
        for (peer, lines, client) in [
            ("192.0.2.1", &["198.51.100.7"][..], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["198.51.100.7"], "198.51.100.7"),
            ("::1", &["198.51.100.7"], "198.51.100.7"),
            ("::ffff:10.0.0.1", &["::ffff:198.51.100.7"], "198.51.100.7"),
            // The client has invented the first entries.
            ("10.0.0.1", &["127.0.0.1, 10.0.0.9, 198.51.100.7,10.0.0.2"], "198.51.100.7"),
            ("10.0.0.1", &["127.0.0.1", "198.51.100.7 ", "10.0.0.3,  10.0.0.2"], "198.51.100.7"),
            ("10.0.0.1", &["198.51.100.7:4711"], "198.51.100.7"),
            ("10.0.0.1", &["[2001:db8::7]:4711, [::1]"], "2001:db8::7"),
            // A client in a trusted network.
            ("10.0.0.1", &["10.0.0.2"], "10.0.0.2"),
            // What is left of something invalid does not count.
            ("10.0.0.1", &["198.51.100.7, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["198.51.100.7", "", "10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["198.51.100.7", "é"], "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                let line = HeaderValue::from_bytes(line.as_bytes()).unwrap();
                headers.append("x-forwarded-for", line);
            }
            let found = client_address(peer.parse().unwrap(), &headers, &proxies);
            assert_eq!(found.to_string(), client, "{peer} {lines:?}");
            assert_eq!(client_address(found, &headers, &[]), found, "without proxies");
        }
    }
}
