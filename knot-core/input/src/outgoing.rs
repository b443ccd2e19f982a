//! The entries of a template's `outgoing`: the hosts that its spaces may connect to. Nothing here asks DNS.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use crate::{
    Invalid,
    address::{self, HostPort},
    keyword,
};

/// Maximum length of a host name, in bytes.
const MAX_NAME_LEN: usize = 253;
const EXPECTED: &str = "expected a host such as git.example, \"*.example:443\" or 10.1.0.0/16";

/// Hosts that a space may connect to. `Display` writes the canonical form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    hosts: Hosts,
    /// `None` for all ports.
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    Name(String),
    /// All names below a domain, but not the domain itself.
    Below(String),
    /// A network, or a single address.
    Network(IpNet),
}

impl Entry {
    /// Parses a name, `*.` and a domain, an address or a network. Each can have a port, or be written as a URL.
    ///
    /// # Errors
    /// The text is none of these.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let invalid = |why: &str| Invalid::value("host", text, why);
        let normal = keyword::normal(text);
        let (plain, usual_port) = match normal.split_once("://") {
            Some(("https", rest)) => (rest.trim_end_matches('/'), Some(443)),
            Some(("http", rest)) => (rest.trim_end_matches('/'), Some(80)),
            Some(("ssh", rest)) => (rest.trim_end_matches('/'), Some(22)),
            Some(_) => return Err(invalid(EXPECTED)),
            None => (normal.as_str(), None),
        };
        if let Some((first, rest)) = plain.split_once('/') {
            let path = "knot cannot see paths, so it allows whole hosts: remove the path";
            let first = first.trim_matches(['[', ']']).parse().map_err(|_| invalid(path))?;
            return network(first, rest).map_err(|why| invalid(&why));
        }
        let domain = plain.strip_prefix("*.").or_else(|| plain.strip_prefix('.'));
        let plain = domain.unwrap_or(plain);
        let port = address::split(plain).and_then(|(_, port)| port).or(usual_port);
        let host = destination(plain, 1).ok_or_else(|| invalid(EXPECTED))?.host;
        let hosts = match (host.parse::<IpAddr>(), domain) {
            (Ok(ip), None) => Hosts::Network(ip.into()),
            (Ok(_), Some(_)) => return Err(invalid(EXPECTED)),
            (Err(_), None) => Hosts::Name(host),
            (Err(_), Some(_)) => Hosts::Below(host),
        };
        Ok(Self { hosts, port })
    }

    /// Returns whether the entry stands for all names below a domain.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.hosts, Hosts::Below(_))
    }

    /// Returns whether the entry names a [`destination`], by its name or by its address.
    pub fn covers(&self, to: &HostPort) -> bool {
        let has_host = match &self.hosts {
            Hosts::Name(name) => *name == to.host,
            Hosts::Below(domain) => {
                to.host.strip_suffix(domain.as_str()).is_some_and(|rest| rest.ends_with('.'))
            }
            Hosts::Network(network) => {
                to.host.parse().is_ok_and(|ip: IpAddr| network.contains(&ip))
            }
        };
        has_host && self.port.is_none_or(|port| port == to.port)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.hosts {
            Hosts::Name(name) => f.write_str(name)?,
            Hosts::Below(domain) => write!(f, "*.{domain}")?,
            Hosts::Network(network) if network.prefix_len() < network.max_prefix_len() => {
                write!(f, "{network}")?;
            }
            Hosts::Network(IpNet::V4(one)) => write!(f, "{}", one.addr())?,
            Hosts::Network(IpNet::V6(one)) => write!(f, "[{}]", one.addr())?,
        }
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

/// Reads the host and the port that a program asks for, in the one spelling that entries are compared with.
pub fn destination(text: &str, default_port: u16) -> Option<HostPort> {
    let HostPort { host, port } = address::dialable(&text.to_ascii_lowercase(), default_port)?;
    let host = match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().to_string(),
        // An address with the number of an interface.
        Err(_) if host.contains(':') => return None,
        Err(_) => host.trim_end_matches('.').to_owned(),
    };
    (host.len() <= MAX_NAME_LEN).then_some(HostPort { host, port })
}

/// Reads what follows the slash of a network: the length of its prefix, and perhaps a port.
fn network(first: IpAddr, rest: &str) -> Result<Entry, String> {
    let (bits, port) = rest.split_once(':').map_or((rest, None), |(bits, port)| (bits, Some(port)));
    let network =
        bits.parse().ok().and_then(|bits| IpNet::new(first, bits).ok()).ok_or(EXPECTED)?;
    let port = port.map(|port| port.parse().ok().filter(|port| *port > 0).ok_or(EXPECTED));
    if network.network() != first {
        return Err(format!("write {first} for one host, or {}", network.trunc()));
    }
    Ok(Entry { hosts: Hosts::Network(network), port: port.transpose()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_usual_spelling_has_one_canonical_form() {
        for (text, canonical) in [
            (" Git.Example. ", "git.example"),
            ("git.example:22", "git.example:22"),
            ("https://pypi.example/", "pypi.example:443"),
            ("http://pypi.example:8080", "pypi.example:8080"),
            ("*.packages.example:443", "*.packages.example:443"),
            (".packages.example", "*.packages.example"),
            ("10.1.2.3", "10.1.2.3"),
            ("10.1.2.3/32", "10.1.2.3"),
            ("10.1.0.0/16:443", "10.1.0.0/16:443"),
            ("[FD00:0::1]:443", "[fd00::1]:443"),
            ("fd00::/8", "fd00::/8"),
            ("[::ffff:10.1.2.3]", "10.1.2.3"),
        ] {
            let entry = Entry::parse(text).unwrap();
            assert_eq!(entry.to_string(), canonical);
            assert_eq!(Entry::parse(canonical), Ok(entry));
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, why) in [
            ("", EXPECTED),
            ("*", EXPECTED),
            ("git.*.example", EXPECTED),
            ("*.10.0.0.1", EXPECTED),
            ("git.example:0", EXPECTED),
            ("git@git.example", EXPECTED),
            ("ftp://git.example", EXPECTED),
            ("10.0.0.0/33", EXPECTED),
            ("https://git.example/team", "remove the path"),
            ("10.1.2.3/16", "write 10.1.2.3 for one host, or 10.1.0.0/16"),
        ] {
            let message = Entry::parse(text).unwrap_err().to_string();
            assert!(message.contains(why), "{text}: {message}");
        }
    }

    #[test]
    fn an_entry_covers_only_what_it_names() {
        for (entry, to, expected) in [
            ("git.example", "GIT.example.:22", true),
            ("git.example", "a.git.example:22", false),
            ("git.example", "git.example.evil:22", false),
            ("git.example:443", "git.example:22", false),
            ("*.example", "a.b.example:1", true),
            ("*.example", "example:1", false),
            ("*.example", "badexample:1", false),
            ("10.1.0.0/16", "10.1.255.1:80", true),
            ("10.1.0.0/16", "[::ffff:10.1.0.1]:80", true),
            ("10.1.0.0/16", "10.2.0.1:80", false),
            ("10.1.0.0/16", "10.1.0.1.evil:80", false),
            ("0.0.0.0/0", "[::1]:80", false),
        ] {
            let covers = Entry::parse(entry).unwrap().covers(&destination(to, 80).unwrap());
            assert_eq!(covers, expected, "{entry} and {to}");
        }
    }
}
