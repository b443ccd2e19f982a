//! Decides which connections a space may open. This is a pure function of the rules.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use knot_input::{
    address::HostPort,
    outbound::{NoProxy, Proxy},
    outgoing::Entry,
};
use knot_protocol::agent::gate::Rules;

/// The rules in their parsed form.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    pub(crate) rules: Rules,
    entries: Vec<Entry>,
    upstream: Option<(Proxy, NoProxy)>,
}

/// Why a space may not connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// No entry names the destination.
    Unlisted,
    /// Only a wildcard names the destination, and the company's proxy would have to resolve it.
    OnlyWildcard,
    /// The name is listed, but leads to an address that needs an entry of its own.
    /// Anyone can point a name at a private address. The addresses of this machine and of the servers count as private.
    Private(SocketAddr),
    /// No entry can allow this address.
    Reserved(IpAddr),
}

impl Policy {
    /// Entries that this version cannot read allow nothing.
    pub(crate) fn new(rules: Rules) -> Self {
        let entries = rules.allowed.iter().filter_map(|text| Entry::parse(text).ok()).collect();
        let upstream = rules.upstream.as_ref().and_then(|upstream| {
            Proxy::parse(&upstream.url).ok().zip(NoProxy::parse(&upstream.no_proxy).ok())
        });
        Self { rules, entries, upstream }
    }

    /// Returns the company's proxy, unless the gate dials a destination itself.
    pub(crate) fn proxy_for(&self, to: &HostPort) -> Option<&Proxy> {
        let (proxy, direct) = self.upstream.as_ref()?;
        (!direct.covers(&to.host)).then_some(proxy)
    }

    /// Returns whether an entry without a wildcard names a destination. The company's proxy may resolve only such
    /// names: the gate cannot see its result, and a space could choose a name that leads anywhere.
    pub(crate) fn lists_in_full(&self, to: &HostPort) -> bool {
        self.entries.iter().any(|entry| entry.covers(to) && !entry.is_wildcard())
    }

    /// Returns whether an entry names a destination. No other name may be sent to a name server.
    pub(crate) fn lists(&self, to: &HostPort) -> bool {
        self.entries.iter().any(|entry| entry.covers(to))
    }

    /// Checks a destination, and the address that its name leads to. `is_own` is whether this machine has that address.
    pub(crate) fn check(&self, to: &HostPort, ip: IpAddr, is_own: bool) -> Result<(), Refusal> {
        let ip = ip.to_canonical();
        let is_server = self.rules.servers.iter().any(|(_, at)| at.ip().to_canonical() == ip);
        let address = HostPort { host: ip.to_string(), port: to.port };
        if !self.lists(to) {
            Err(Refusal::Unlisted)
        } else if is_reserved(ip) {
            Err(Refusal::Reserved(ip))
        } else if (is_own || is_server || is_private(ip)) && !self.lists(&address) {
            Err(Refusal::Private(SocketAddr::new(ip, to.port)))
        } else {
            Ok(())
        }
    }
}

/// Returns whether an address is not that of another machine.
///
/// 169.254.169.254 is the metadata service of most clouds, which gives out credentials of this machine. So do
/// 100.100.100.200 on Alibaba Cloud, 168.63.129.16 on Azure, and fd00:ec2::/32 on AWS. 198.18.0.0/15 belongs to
/// containers, and to their host.
pub fn is_reserved(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let octets = ip.octets();
            matches!(
                octets,
                [0, ..] | [198, 18 | 19, ..] | [100, 100, 100, 200] | [168, 63, 129, 16]
            ) || ip.is_loopback()
                || ip.is_link_local()
                || ip.is_multicast()
                || ip.is_broadcast()
        }
        IpAddr::V6(ip) => {
            matches!(ip.segments(), [0, ..] | [0xfd00, 0xec2, ..])
                || ip.is_unicast_link_local()
                || ip.is_multicast()
                || translated(ip.into()).is_some_and(is_reserved)
        }
    }
}

/// Returns whether an address belongs to a company's own network. Anybody can point a name there.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..] | [240..=255, ..])
        }
        IpAddr::V6(v6) => match translated(ip) {
            Some(inner) => is_private(inner),
            // Only 2000::/3 is public. 6to4 can lead anywhere.
            None => !matches!(v6.segments(), [0x2000 | 0x2001 | 0x2003..=0x3fff, ..]),
        },
    }
}

/// Returns the IPv4 address that a NAT64 gateway dials for an address.
fn translated(ip: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(ip) = ip else { return None };
    let [.., a, b, c, d] = ip.octets();
    matches!(ip.segments(), [0x64, 0xff9b, 0, 0, 0, 0, ..])
        .then(|| Ipv4Addr::new(a, b, c, d).into())
}

#[cfg(test)]
mod tests {
    use knot_input::outgoing::destination;

    use super::*;

    fn check(allowed: &[&str], to: &str, ip: &str) -> Result<(), Refusal> {
        let mut rules = Rules::default();
        rules.allowed = allowed.iter().map(|entry| (*entry).to_owned()).collect();
        rules.servers = vec![(Default::default(), "203.0.113.9:7300".parse().unwrap())];
        Policy::new(rules).check(
            &destination(to, 443).unwrap(),
            ip.parse().unwrap(),
            ip == "203.0.113.8",
        )
    }

    #[test]
    fn a_listed_name_leads_only_to_public_addresses_and_to_listed_ones() {
        for public in ["203.0.113.1", "2a00::1", "64:ff9b::203.0.113.1"] {
            assert_eq!(check(&["git.example"], "git.example", public), Ok(()));
        }
        assert_eq!(check(&["203.0.113.1"], "git.example", "203.0.113.1"), Err(Refusal::Unlisted));
        let own = [
            "10.0.0.1",
            "::ffff:10.0.0.1",
            "100.64.0.1",
            "fd12::1",
            "64:ff9b::10.0.0.1",
            "203.0.113.8",
            "203.0.113.9",
        ];
        for private in own {
            let refused = check(&["git.example"], "git.example", private);
            assert!(matches!(refused, Err(Refusal::Private(_))), "{private}");
            let entry = SocketAddr::new(private.parse().unwrap(), 443).to_string();
            assert_eq!(check(&["git.example", &entry], "git.example", private), Ok(()), "{entry}");
        }
        assert!(check(&["git.example", "10.0.0.1:22"], "git.example", "10.0.0.1").is_err());
    }

    #[test]
    fn a_proxy_resolves_only_names_that_are_listed_in_full() {
        let json = r#"{"allowed": ["git.example:443", "*.example"],
            "upstream": {"url": "http://a:hidden@proxy.corp:3128", "no_proxy": "inner.example"}}"#;
        let policy = Policy::new(serde_json::from_str(json).unwrap());
        let all = ["git.example", "git.example:22", "a.inner.example", "proxy.corp:3128"];
        let all = all.map(|to| destination(to, 443).unwrap());
        assert_eq!(all.each_ref().map(|to| policy.lists(to)), [true, true, true, false]);
        assert_eq!(all.each_ref().map(|to| policy.lists_in_full(to)), [true, false, false, false]);
        assert!(policy.proxy_for(&all[0]).is_some() && policy.proxy_for(&all[2]).is_none());
        assert!(!format!("{policy:?}").contains("hidden"));
    }

    #[test]
    fn no_entry_allows_the_machine_or_its_cloud() {
        let all = ["git.example", "0.0.0.0/0", "::/0"];
        for ip in [
            "127.0.0.1",
            "0.0.0.0",
            "169.254.169.254",
            "198.19.0.1",
            "::1",
            "::",
            "::ffff:127.0.0.1",
            "fe80::1",
            "fd00:ec2::254",
            "64:ff9b::169.254.169.254",
        ] {
            assert!(matches!(check(&all, "git.example", ip), Err(Refusal::Reserved(_))), "{ip}");
        }
    }
}
