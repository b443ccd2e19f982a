//! Compares the addresses that a server advertises with those that it listens on, and that its machine has.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
};

use knot_core::net::{families, resolve};
use knot_input::address;

use super::Config;

/// An address that does not work, or may not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressFlaw {
    /// What is wrong, as a clause.
    pub what: String,
    /// What to do, as a clause.
    pub remedy: String,
    /// Who is affected.
    pub extent: Extent,
}

/// Who is affected by an [`AddressFlaw`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// No connection can succeed.
    Total,
    /// Some clients cannot connect.
    Partial,
    /// Agents in the networks of users cannot connect.
    Containers,
    /// The only address belongs to another machine, which may forward it.
    Foreign,
    /// This one of several addresses belongs to another machine, which may forward it.
    OneForeign(SocketAddr),
    /// The name does not resolve on this machine. It may on others.
    Unresolved,
}

/// A socket of the server, and where the setting for its clients leads.
struct Listener<'a> {
    /// The key of that setting.
    key: &'a str,
    /// The section that has the socket's `listen`.
    section: &'a str,
    listen: SocketAddr,
    advertised: &'a [SocketAddr],
}

impl Config {
    /// Resolves the addresses that this server advertises, and returns their flaws. It dials nothing.
    pub async fn address_flaws(&self) -> Vec<AddressFlaw> {
        let (key, listen) = ("quic.advertise", self.quic_listen);
        let mut flaws = match resolve(&self.quic_advertise).await {
            Ok(all) => Listener { key, section: "quic", listen, advertised: &all }.of_quic(is_own),
            Err(_) => vec![AddressFlaw {
                what: format!("`{key}` is {}, which does not resolve", self.quic_advertise),
                remedy: "correct the name, or add it to DNS".to_owned(),
                extent: Extent::Unresolved,
            }],
        };
        let origin = |url: &str| address::origin(url).ok().map(|origin| origin.to_string());
        for (key, section, listen, address) in [
            ("http.url", "http", Some(self.http_listen), origin(&self.http_url)),
            ("ports.url", "ports", self.ports_listen, self.ports_url.as_deref().and_then(origin)),
            (
                "ssh.advertise",
                "ssh",
                self.ssh.then_some(self.ssh_listen),
                Some(self.ssh_advertise.clone()),
            ),
        ] {
            // Next to a listener on a single address, a proxy may have the same port.
            if let Some((listen, address)) = listen.zip(address)
                && listen.ip() == Ipv4Addr::UNSPECIFIED
                && let Ok(all) = resolve(&address).await
            {
                flaws.extend(Listener { key, section, listen, advertised: &all }.of_tcp(is_own));
            }
        }
        flaws
    }
}

/// Returns those of a peer's addresses that a server can dial from `listen`.
///
/// # Errors
/// It can dial none of them.
pub fn dialable(
    listen: SocketAddr,
    peer: &[SocketAddr],
    has_route: impl Fn(SocketAddr) -> bool,
) -> Result<Vec<SocketAddr>, AddressFlaw> {
    let routed = Vec::from_iter(peer.iter().copied().filter(|to| has_route(*to)));
    let usable =
        Vec::from_iter(routed.iter().copied().filter(|to| families::includes(listen, *to)));
    let Some(&to) = routed.first().or(peer.first()).filter(|_| usable.is_empty()) else {
        return Ok(usable);
    };
    let family = families::name(to);
    let (why, remedy) = match routed.is_empty() {
        true => (
            format!("this machine has no {family} route to it"),
            "check the address, and that both machines have IPv4 or both have IPv6".to_owned(),
        ),
        false => (
            format!("`quic.listen` is {listen}, which lacks {family}"),
            listen_on_all("quic", listen),
        ),
    };
    Err(AddressFlaw { what: format!("cannot dial {to}: {why}"), remedy, extent: Extent::Total })
}

impl Listener<'_> {
    fn of_quic(&self, is_own: impl Fn(SocketAddr) -> bool) -> Vec<AddressFlaw> {
        let Self { key, section, listen, advertised } = *self;
        let is_beside = |to: SocketAddr| {
            let is_other = !listen.ip().is_unspecified() && to.ip() != listen.ip();
            is_other && to.port() == listen.port() && is_own(to)
        };
        let is_unserved = |to: SocketAddr| !families::includes(listen, to) || is_beside(to);
        let mut flaws = Vec::from_iter(self.unserved(is_unserved));
        let foreign = advertised
            .iter()
            .copied()
            .filter(|to| !is_unserved(*to) && !is_local(*to) && !is_own(*to));
        flaws.extend(foreign.map(|to| {
            AddressFlaw {
                what: format!("`{key}` leads to {to}, which is not an address of this machine"),
                remedy:
                    "correct the setting or its DNS record, unless a router forwards that address"
                        .to_owned(),
                extent: if advertised.len() == 1 {
                    Extent::Foreign
                } else {
                    Extent::OneForeign(to)
                },
            }
        }));
        if flaws.is_empty() && listen.is_ipv6() && !listen.ip().is_unspecified() {
            flaws.push(AddressFlaw {
                what: format!("containers have only IPv4, but nobody listens on IPv4: `{section}.listen` is {listen}"),
                remedy: listen_on_all(section, listen),
                extent: Extent::Containers,
            });
        }
        flaws
    }

    /// Another machine or port belongs to a proxy, which may connect with another family.
    fn of_tcp(&self, is_own: impl Fn(SocketAddr) -> bool) -> Option<AddressFlaw> {
        let listen = self.listen;
        self.unserved(|to| {
            !families::includes(listen, to) && to.port() == listen.port() && is_own(to)
        })
    }

    fn unserved(&self, is_unserved: impl Fn(SocketAddr) -> bool) -> Option<AddressFlaw> {
        let Self { key, section, listen, advertised } = *self;
        let is_total = advertised.iter().all(|to| is_unserved(*to));
        let to = advertised
            .iter()
            .copied()
            .find(|to| is_total || (is_unserved(*to) && !is_local(*to)))?;
        let place =
            if families::includes(listen, to) { "that address" } else { families::name(to) };
        Some(AddressFlaw {
            what: format!(
                "`{key}` leads to {to}, but nobody listens on {place}: `{section}.listen` is {listen}"
            ),
            remedy: format!("{}, or correct `{key}`", listen_on_all(section, listen)),
            extent: if is_total { Extent::Total } else { Extent::Partial },
        })
    }
}

impl fmt::Display for AddressFlaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what, self.remedy)
    }
}

fn listen_on_all(section: &str, listen: SocketAddr) -> String {
    format!("set `{section}.listen` to \"[::]:{}\" for IPv4 and IPv6", listen.port())
}

/// Returns whether an address is of a kind that only the machine itself gets for its name.
fn is_local(address: SocketAddr) -> bool {
    address.ip().is_loopback()
        || matches!(address, SocketAddr::V6(one) if one.ip().is_unicast_link_local())
}

fn is_own(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses of the machine.
    const BOTH: &str = "[fd00::1]:7 10.0.0.1:7";

    fn all(text: &str) -> Vec<SocketAddr> {
        text.split(' ').map(|one| one.parse().unwrap()).collect()
    }

    fn has(address: SocketAddr) -> bool {
        all(BOTH).iter().any(|own| own.ip() == address.ip())
    }

    fn listener<'a>(listen: &str, advertised: &'a [SocketAddr]) -> Listener<'a> {
        Listener { key: "a.url", section: "a", listen: listen.parse().unwrap(), advertised }
    }

    #[test]
    fn addresses_that_fit_have_no_flaw() {
        for (listen, advertised) in [
            ("[::]:7", BOTH),
            ("[::]:7", "[fd00::1]:7"),
            ("0.0.0.0:7", "[fe80::1%2]:7 10.0.0.1:7"),
            ("127.0.0.1:7", "[::1]:7 127.0.0.1:7"),
            ("127.0.0.1:7", "10.0.0.1:8"),
        ] {
            let flaws = listener(listen, &all(advertised)).of_quic(has);
            assert!(flaws.is_empty(), "{flaws:?}");
        }
    }

    #[test]
    fn a_wrong_address_or_family_is_named() {
        let stale = Extent::OneForeign("10.0.0.9:7".parse().unwrap());
        for (listen, advertised, extent, words) in [
            ("0.0.0.0:7", BOTH, Extent::Partial, "[fd00::1]:7, but nobody listens on IPv6"),
            ("0.0.0.0:7", "[fd00::1]:7", Extent::Total, "nobody listens on IPv6"),
            ("[fd00::1]:7", BOTH, Extent::Partial, "10.0.0.1:7, but nobody listens on IPv4"),
            ("127.0.0.1:7", "10.0.0.1:7", Extent::Total, "nobody listens on that address"),
            ("[fd00::1]:7", "[fd00::1]:7", Extent::Containers, "containers have only IPv4"),
            ("[::]:7", "10.0.0.9:7", Extent::Foreign, "not an address of this machine"),
            ("[::]:7", "[fd00::1]:7 10.0.0.9:7", stale, "leads to 10.0.0.9:7"),
        ] {
            let flaws = listener(listen, &all(advertised)).of_quic(has);
            assert_eq!((flaws.len(), flaws[0].extent), (1, extent), "{flaws:?}");
            assert!(flaws[0].what.contains(words), "{flaws:?}");
        }
    }

    #[test]
    fn a_proxy_may_have_another_family() {
        let extents = [BOTH, "[fd00::1]:7", "[fd00::1]:443", "[fd00::9]:7"]
            .map(|to| listener("0.0.0.0:7", &all(to)).of_tcp(has).map(|flaw| flaw.extent));
        assert_eq!(extents, [Some(Extent::Partial), Some(Extent::Total), None, None]);
    }

    #[test]
    fn a_peer_needs_a_route_and_the_family_of_the_socket() {
        let (ipv4, peer) = (SocketAddr::from(([0, 0, 0, 0], 7)), all(BOTH));
        assert_eq!(dialable(ipv4, &peer, |_| true), Ok(all("10.0.0.1:7")));
        assert!(dialable(ipv4, &peer, |to| to.is_ipv6()).unwrap_err().what.contains("lacks IPv6"));
        assert!(dialable(ipv4, &peer, |_| false).unwrap_err().what.contains("no IPv6 route"));
    }
}
