//! The hosts that need no proxy.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use super::entries;
use crate::{Invalid, address, keyword};

/// A list of domains, addresses and networks. `Display` writes it as programs expect it in `no_proxy`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NoProxy(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    All,
    /// A name, and all names below it.
    Domain(String),
    Address(IpAddr),
    Network(IpNet),
}

impl NoProxy {
    /// Parses a list. `example.org`, `.example.org` and `*.example.org` mean the same.
    ///
    /// # Errors
    /// An entry is invalid.
    pub fn parse(list: &str) -> Result<Self, Invalid> {
        const WHY: &str = "expected a domain, an IP address or a network such as 10.0.0.0/8, without a scheme or a port";
        let parse = |text| Entry::parse(text).ok_or_else(|| Invalid::value("entry", text, WHY));
        entries(list).map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Parses the valid entries of a list.
    pub(super) fn of_variable(list: &str) -> Self {
        Self(entries(list).filter_map(Entry::parse).collect())
    }

    /// Returns whether a host is on the list, or is loopback. A name never matches a network.
    pub fn covers(&self, host: &str) -> bool {
        let host = keyword::normal(host.trim_matches(['[', ']', '.']));
        let ip = host.parse().ok().map(|ip: IpAddr| ip.to_canonical());
        let is_below = |domain: &str| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        let matches = |entry: &Entry| match entry {
            Entry::All => true,
            Entry::Domain(domain) => is_below(domain),
            Entry::Address(address) => ip == Some(*address),
            Entry::Network(network) => ip.is_some_and(|ip| network.contains(&ip)),
        };
        is_below("localhost") || ip.is_some_and(|ip| ip.is_loopback()) || self.0.iter().any(matches)
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        let ip = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        if text == "*" {
            return Some(Self::All);
        } else if let Some(address) = ip(text) {
            return Some(Self::Address(address.to_canonical()));
        } else if let Some((network, bits)) = text.split_once('/') {
            return IpNet::new(ip(network)?, bits.parse().ok()?).ok().map(Self::Network);
        }
        let name = address::normal_domain(text);
        (!name.contains(':') && address::dialable(&name, 1).is_some()).then_some(Self::Domain(name))
    }
}

impl fmt::Display for NoProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|entry| match entry {
            Entry::All => "*".to_owned(),
            Entry::Domain(name) => name.clone(),
            Entry::Address(address) => address.to_string(),
            Entry::Network(network) => network.to_string(),
        });
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}
