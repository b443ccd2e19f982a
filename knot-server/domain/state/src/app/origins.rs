//! The origins of other members, to which a page or an editor may move if this server fails.
//! `docs/src/decisions/web-and-ssh.md` has the reasons.

use std::{fmt, net::Ipv4Addr};

use knot_core::model::Server;
use serde::Serialize;
use url::Url;

use crate::app::App;

/// Maximum number of servers that a page tries. Its content security policy names each of them.
const MAX_TARGETS: usize = 12;

/// The scheme, host and port of a server's pages, as browsers write them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct WebOrigin {
    text: String,
    #[serde(skip)]
    https: bool,
    /// Whether it names the machine of the browser.
    #[serde(skip)]
    local: bool,
}

impl WebOrigin {
    /// Returns the origin of a URL, if a content security policy can name it.
    fn parse(url: &str) -> Option<Self> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
        let host = url.host_str()?;
        let local = host.rsplit('.').next() == Some("localhost")
            || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback() || ip.is_unspecified());
        let plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        let text = url.origin().ascii_serialization();
        plain.then_some(Self { text, https: url.scheme() == "https", local })
    }

    fn host(&self) -> &str {
        self.text.split_once("://").map_or(self.text.as_str(), |(_, host)| host)
    }

    /// Returns whether a session may pass between two origins. It never goes from HTTPS to HTTP, or
    /// from a public address to a program on the user's own machine.
    fn is_like(&self, other: &Self) -> bool {
        (self.https, self.local) == (other.https, other.local)
    }

    /// Returns the peers that a page of this origin may move to. There are none if its `host` belongs
    /// to a load balancer, or to several servers.
    fn targets(&self, host: &str, mut peers: Vec<Self>) -> Vec<Self> {
        if self.host() != host || peers.contains(self) {
            return Vec::new();
        }
        peers.retain(|peer| peer.is_like(self));
        // Each server begins with its successor, so that no server is the target of all others.
        peers.sort_by(|a, b| (a < self, a).cmp(&(b < self, b)));
        peers.dedup();
        peers.truncate(MAX_TARGETS);
        peers
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// Returns the origin and the name of each other member.
fn peers(app: &App) -> impl Iterator<Item = (WebOrigin, String)> {
    let (me, servers) = (app.replica.me().0, app.replica.list::<Server>().into_iter());
    servers
        .filter(move |one| one.key.is_some() && !one.compromised && one.id().uuid() != me)
        .filter_map(|one| Some((WebOrigin::parse(&one.http)?, one.name.clone())))
}

/// Returns the servers that a page may move to, if the browser has requested it from `host`.
pub fn targets(app: &App, host: &str) -> Vec<WebOrigin> {
    let peers = peers(app).map(|(origin, _)| origin).collect();
    WebOrigin::parse(&app.address()).map(|own| own.targets(host, peers)).unwrap_or_default()
}

/// Returns the servers that a page at this server's own address may move to.
pub fn others(app: &App) -> Vec<WebOrigin> {
    WebOrigin::parse(&app.address()).map(|own| targets(app, own.host())).unwrap_or_default()
}

/// Returns the name of the member with this origin, if its pages may move to this server.
pub fn source(app: &App, origin: &str) -> Option<String> {
    let own = WebOrigin::parse(&app.address())?;
    peers(app).find(|(peer, _)| peer.text == origin && peer.is_like(&own)).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets_of_b(host: &str, peers: &[&str]) -> Vec<String> {
        let peers = peers.iter().filter_map(|url| WebOrigin::parse(url)).collect();
        let own = WebOrigin::parse("https://b.example/").unwrap();
        own.targets(host, peers).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_page_moves_only_from_the_address_of_a_single_server() {
        let peers = ["https://a.example:443/", "https://c.example:7443"];
        assert_eq!(targets_of_b("b.example", &peers), [peers[1], "https://a.example"]);
        assert!(targets_of_b("balancer.example", &peers).is_empty());
        assert!(targets_of_b("b.example", &[peers[0], "https://b.example"]).is_empty());
    }

    #[test]
    fn a_session_never_goes_to_a_less_safe_address() {
        for peer in [
            "http://a.example",
            "https://127.0.0.1:3000",
            "https://0.0.0.0:3000",
            "https://a.localhost",
            "https://*.example",
            "https://a.example;sandbox",
            "javascript://a.example",
        ] {
            assert!(targets_of_b("b.example", &[peer]).is_empty(), "{peer}");
        }
    }
}
