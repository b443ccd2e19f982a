//! The servers that a command can use: those that the user named and, for failover, the others of
//! their cluster.
//!
//! The API token goes to each of these addresses. So they are accepted only from a server of the
//! cluster, over HTTPS or on this machine. An address that was learned over HTTPS must use HTTPS;
//! one that was learned on this machine must be on this machine.
//!
//! The addresses are stored under a hash of the token, as a token belongs to one cluster.

use std::net::IpAddr;

use knot_protocol::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::address::Address;
use super::causality;
use super::config::ConfigDir;

/// Name of the file in the config directory.
const FILE: &str = "servers.json";

/// Maximum number of clusters in the file.
const MAX_CLUSTERS: usize = 16;

/// Maximum number of servers that are learned from a cluster.
const MAX_SERVERS: usize = 32;

/// Time after which stored addresses are no longer used, in milliseconds: the servers may have left
/// the cluster.
const MAX_AGE: i64 = 30 * 24 * 60 * 60 * 1_000;

/// Time after which the addresses are requested again, in milliseconds.
const REFRESH_INTERVAL: i64 = 24 * 60 * 60 * 1_000;

/// The known servers, and which of them responded last.
pub(crate) struct Endpoints {
    config_dir: Option<ConfigDir>,
    key: String,
    /// Addresses that the user named.
    given: Vec<Address>,
    /// Addresses that a server of the cluster reported.
    learned: Vec<Address>,
    /// The single servers behind those of these addresses that have several DNS records.
    records: Vec<Address>,
    /// Index of the server that responded last, counted through these three lists.
    current: usize,
    /// Whether to use only the addresses that the user named.
    no_failover: bool,
    /// Whether it is time to request the cluster's addresses again.
    refresh_due: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Clusters {
    clusters: Vec<Cluster>,
}

#[derive(Serialize, Deserialize)]
struct Cluster {
    key: String,
    /// When a server reported them, in milliseconds since 1970.
    at: i64,
    servers: Vec<String>,
}

impl Cluster {
    fn has_any(&self, addresses: &[Address]) -> bool {
        addresses.iter().any(|address| self.servers.contains(&address.to_string()))
    }
}

impl Endpoints {
    /// Combines the addresses that the user named with the stored ones of the token's cluster.
    pub(crate) fn new(
        given: Vec<Address>,
        token: Option<&str>,
        config_dir: Option<ConfigDir>,
        no_failover: bool,
    ) -> Self {
        let key = causality::cluster_key(token.unwrap_or_default());
        let mut endpoints = Self {
            config_dir,
            key,
            given,
            learned: Vec::new(),
            records: Vec::new(),
            current: 0,
            no_failover,
            refresh_due: false,
        };
        if token.is_some() && !no_failover {
            let clusters = read(endpoints.config_dir.as_ref()).clusters;
            let stored = clusters.into_iter().find(|cluster| cluster.key == endpoints.key);
            // An address that the cluster does not have is a typing error: report it instead of
            // failing over.
            let stored = stored.filter(|cluster| cluster.has_any(&endpoints.given));
            let age = |cluster: &Cluster| Timestamp::now().0.saturating_sub(cluster.at);
            endpoints.refresh_due =
                stored.as_ref().is_none_or(|cluster| age(cluster) > REFRESH_INTERVAL);
            let fresh = stored.filter(|cluster| age(cluster) < MAX_AGE);
            endpoints.learned =
                endpoints.trusted(fresh.iter().flat_map(|cluster| &cluster.servers));
        }
        endpoints
    }

    /// Returns the server that responded last, or will be tried first.
    pub(crate) fn current(&self) -> Option<&Address> {
        self.all().nth(self.current)
    }

    /// Returns all servers, in the order in which to try them.
    pub(crate) fn order(&self) -> Vec<Address> {
        let mut all: Vec<_> = self.all().cloned().collect();
        let current = self.current.min(all.len());
        all.rotate_left(current);
        all
    }

    /// Tries this server first from now on. Returns whether it was another one before.
    pub(crate) fn prefer(&mut self, address: &Address) -> bool {
        let index = self.all().position(|other| other == address).unwrap_or(0);
        std::mem::replace(&mut self.current, index) != index
    }

    /// Adds the servers behind the DNS records of an address, if it has responded from one of them.
    /// That one becomes the current server, and is returned.
    pub(crate) fn add_records(
        &mut self,
        address: &Address,
        peer: IpAddr,
        records: &[IpAddr],
    ) -> Option<Address> {
        // A peer that is not a record is a proxy, which chooses the server itself.
        if self.no_failover || !records.contains(&peer) {
            return None;
        }
        let (mut chosen, other_family): (Vec<IpAddr>, Vec<IpAddr>) =
            records.iter().copied().partition(|record| record.is_ipv4() == peer.is_ipv4());
        // Otherwise they are probably the same machines.
        if other_family.len() > chosen.len() {
            chosen.extend(other_family);
        }
        if chosen.iter().all(|record| *record == peer) {
            return None;
        }
        for server in [peer].into_iter().chain(chosen).map(|record| address.at(record)) {
            if !self.records.contains(&server) && self.records.len() < MAX_SERVERS {
                self.records.push(server);
            }
        }
        self.prefer(&address.at(peer));
        Some(address.at(peer))
    }

    /// Whether there is another server to fail over to.
    pub(crate) fn has_others(&self) -> bool {
        self.all().count() > 1
    }

    /// Whether to look for other servers behind an address. Only one that the user named counts as a
    /// possible load balancer, so that the cost does not grow with the cluster.
    pub(crate) fn may_reroute(&self, address: &Address) -> bool {
        !self.no_failover && self.given.iter().any(|given| given.base() == address.base())
    }

    /// Whether to request the cluster's addresses from the current server. Returns `true` only once
    /// a day.
    pub(crate) fn take_refresh_due(&mut self) -> bool {
        let is_safe = self.current().is_some_and(|server| !server.is_exposed());
        std::mem::take(&mut self.refresh_due) && is_safe
    }

    /// Replaces the learned addresses by those that the server `from` reported, and stores them.
    pub(crate) fn update<'a>(&mut self, from: &Address, urls: impl Iterator<Item = &'a String>) {
        if self.no_failover || from.is_exposed() {
            return;
        }
        let current = self.current().cloned();
        self.learned = self.trusted(urls);
        let named = || self.given.iter().chain(&self.learned);
        self.records.retain(|record| named().any(|address| address.base() == record.base()));
        self.current =
            current.and_then(|address| self.all().position(|other| *other == address)).unwrap_or(0);
        self.refresh_due = false;
        // Include the addresses that the user named: next time, the user may name another one.
        let servers = self
            .given
            .iter()
            .chain(&self.learned)
            .filter(|address| !address.is_exposed())
            .map(Address::to_string)
            .collect();
        self.store(Some(Cluster { key: self.key.clone(), at: Timestamp::now().0, servers }));
    }

    /// Removes the learned addresses, also from the file.
    pub(crate) fn clear(&mut self) {
        self.learned.clear();
        self.records.clear();
        self.current = 0;
        self.store(None);
    }

    fn all(&self) -> impl Iterator<Item = &Address> {
        self.given.iter().chain(&self.learned).chain(&self.records)
    }

    /// Returns the new addresses among `urls` to which the token may be sent.
    fn trusted<'a>(&self, urls: impl Iterator<Item = &'a String>) -> Vec<Address> {
        let Some(first) = self.given.first() else { return Vec::new() };
        let mut addresses: Vec<Address> = Vec::new();
        for address in
            urls.filter(|url| url.contains("://")).filter_map(|url| Address::parse(url).ok())
        {
            let is_safe = !first.is_exposed() && !address.is_exposed();
            let same_scheme = address.is_https() == first.is_https();
            let is_new = !self.given.contains(&address) && !addresses.contains(&address);
            if is_safe && same_scheme && is_new && addresses.len() < MAX_SERVERS {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Stores the addresses of this cluster, or removes them. Ignores errors: without the file,
    /// there is no failover.
    fn store(&self, cluster: Option<Cluster>) {
        let Some(config_dir) = &self.config_dir else { return };
        let mut clusters = read(Some(config_dir)).clusters;
        clusters.retain(|cluster| cluster.key != self.key);
        clusters.extend(cluster);
        let excess = clusters.len().saturating_sub(MAX_CLUSTERS);
        clusters.drain(..excess);
        if let Ok(text) = serde_json::to_string(&Clusters { clusters }) {
            let _ = config_dir.write(FILE, &text);
        }
    }
}

fn read(config_dir: Option<&ConfigDir>) -> Clusters {
    let text = config_dir.and_then(|config_dir| config_dir.read(FILE).ok().flatten());
    text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(given: &[&str]) -> Endpoints {
        let given = given.iter().map(|url| Address::parse(url).unwrap()).collect();
        Endpoints::new(given, Some("token"), None, false)
    }

    fn learned(endpoints: &mut Endpoints, from: &str, urls: &[&str]) -> Vec<String> {
        let urls: Vec<String> = urls.iter().map(|&url| url.to_owned()).collect();
        endpoints.update(&Address::parse(from).unwrap(), urls.iter());
        endpoints.order().iter().map(Address::to_string).collect()
    }

    #[test]
    fn tokens_are_not_sent_where_others_could_read_them() {
        let all = [
            "https://a",
            "https://b",
            "https://b/",
            "http://c",
            "http://127.0.0.1:1",
            "d:1",
            "ftp://e",
            "",
        ];
        assert_eq!(
            learned(&mut endpoints(&["https://a"]), "https://a", &all),
            ["https://a", "https://b"]
        );
        // On this machine, only addresses of this machine are accepted.
        let first = "http://127.0.0.1:2";
        assert_eq!(learned(&mut endpoints(&[first]), first, &all), [first, "http://127.0.0.1:1"]);
        // A list that could have been changed in transit is ignored.
        assert_eq!(learned(&mut endpoints(&["http://c"]), "http://c", &all), ["http://c"]);
        let mut mixed = endpoints(&["https://a", "http://c"]);
        assert_eq!(learned(&mut mixed, "http://c", &all), ["https://a", "http://c"]);
    }

    #[test]
    fn the_server_that_responded_last_is_tried_first() {
        let mut endpoints = endpoints(&["https://a"]);
        learned(&mut endpoints, "https://a", &["https://b", "https://c"]);
        assert!(endpoints.has_others());
        assert!(endpoints.prefer(&Address::parse("https://b").unwrap()));
        assert!(!endpoints.prefer(&Address::parse("https://b").unwrap()));
        // A new list keeps this preference, unless the server is no longer in it.
        let all = learned(&mut endpoints, "https://b", &["https://c", "https://b", "https://a"]);
        assert_eq!(all, ["https://b", "https://a", "https://c"]);
        assert_eq!(
            learned(&mut endpoints, "https://b", &["https://c"]),
            ["https://a", "https://c"]
        );
        endpoints.clear();
        assert_eq!(endpoints.order().len(), 1);
    }

    #[test]
    fn each_machine_behind_a_shared_name_is_a_server() {
        for (peer, records, expected) in [
            ("10.0.0.2", "10.0.0.1 10.0.0.2 10.0.0.3", "10.0.0.2 10.0.0.1 10.0.0.3"),
            ("fd00::1", "fd00::1 fd00::2 10.0.0.1 10.0.0.2", "fd00::1 fd00::2"),
            ("fd00::1", "fd00::1 10.0.0.1 10.0.0.2", "fd00::1 10.0.0.1 10.0.0.2"),
            ("10.0.0.1", "fd00::1 10.0.0.1", ""),
            ("10.9.9.9", "10.0.0.1 10.0.0.2", ""),
        ] {
            let parse = |list: &str| -> Vec<IpAddr> {
                list.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
            };
            let (mut endpoints, name) =
                (endpoints(&["https://a"]), Address::parse("https://a").unwrap());
            endpoints.add_records(&name, peer.parse().unwrap(), &parse(records));
            learned(&mut endpoints, "https://a", &["https://a"]);
            let order: Vec<_> = endpoints.order().iter().filter_map(Address::record).collect();
            assert_eq!(order, parse(expected), "{records}");
        }
    }

    #[test]
    fn stored_addresses_belong_to_one_token_and_expire() {
        let at = tempfile::tempdir().unwrap();
        let config_dir = ConfigDir::at(at.path());
        let open = |token, no_failover| {
            let given = vec![Address::parse("https://a").unwrap()];
            Endpoints::new(given, Some(token), Some(config_dir.clone()), no_failover)
        };
        learned(&mut open("one", false), "https://a", &["https://b"]);
        learned(&mut open("two", true), "https://a", &["https://b"]);
        let typo = vec![Address::parse("https://aa").unwrap()];
        let mut typo = Endpoints::new(typo, Some("one"), Some(config_dir.clone()), false);
        assert_eq!((typo.order().len(), typo.take_refresh_due()), (1, true));
        let known = |token, no_failover| open(token, no_failover).order().len();
        assert_eq!((known("one", false), known("two", false), known("one", true)), (2, 1, 1));
        let refresh_due = |token, no_failover| open(token, no_failover).take_refresh_due();
        assert_eq!(
            (refresh_due("one", false), refresh_due("two", false), refresh_due("two", true)),
            (false, true, false)
        );
        let old = config_dir.read(FILE).unwrap().unwrap();
        let mut clusters: Clusters = serde_json::from_str(&old).unwrap();
        let mut age_by = |older| {
            clusters.clusters[0].at -= older;
            config_dir.write(FILE, &serde_json::to_string(&clusters).unwrap()).unwrap();
        };
        age_by(REFRESH_INTERVAL + 1);
        let mut endpoints = open("one", false);
        assert_eq!(
            (endpoints.order().len(), endpoints.take_refresh_due(), endpoints.take_refresh_due()),
            (2, true, false)
        );
        age_by(MAX_AGE);
        assert_eq!(known("one", false), 1);
    }
}
