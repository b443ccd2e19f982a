//! The paths that redundancy hides: the listeners of each server as its peers see them, and the links between servers.
//!
//! A listener counts only once it has answered a peer. Many firewalls admit only users or a balancer, and many
//! servers cannot reach their own public URL.

mod verdicts;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use knot_core::{
    id::{DocId, Kind, ServerId},
    replica::{EditError, Replica},
};
use serde::{Deserialize, Serialize};
use url::Url;
use uuid::Uuid;

/// The subject of each server's presence, and of its record of the listeners that have answered it.
const SUBJECT: DocId = DocId { kind: Kind::new("paths"), uuid: Uuid::nil() };
/// How long a listener must fail, or a link be missing, before that counts.
const PATIENCE: Duration = Duration::from_secs(18);
/// Number of remembered listeners above which a server forgets those that it no longer tries.
const MAX_REMEMBERED: usize = 64;

/// A way for users to reach a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Listener {
    /// The HTTP listener at `HOST:PORT`.
    Http(String),
    /// The SSH gateway at `HOST:PORT`.
    Ssh(String),
    /// The public URL, which several servers may share.
    Url(String),
}

/// The report of one server on its paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Paths {
    /// Its own listeners that peers should try.
    pub offered: BTreeSet<Listener>,
    /// The listeners that it tries and that have ever answered it, each with its lasting failure.
    pub seen: Vec<(Listener, Option<String>)>,
    /// The members that it has long reached only through others.
    pub indirect: BTreeSet<ServerId>,
    /// The members that its packets of full size have not reached.
    pub narrow: BTreeSet<ServerId>,
}

/// Turns the results of a server's probes into the lasting faults of its [`Paths`]. It has no clock.
#[derive(Debug, Default)]
pub struct PathWatch {
    answered: BTreeSet<Listener>,
    failing: BTreeMap<Listener, Duration>,
    indirect: BTreeMap<ServerId, Duration>,
}

impl Listener {
    /// Returns the listeners of a server that its peers may be able to reach. `advertised` is its address for peers.
    pub fn all(
        advertised: &str,
        http: SocketAddr,
        ssh: Option<SocketAddr>,
        url: &str,
    ) -> BTreeSet<Self> {
        let host = advertised.rsplit_once(':').map_or(advertised, |(host, _)| host);
        // A loopback address leads to a peer only if the whole cluster is on one machine.
        let is_one_machine = is_local(host);
        let address = |listen: SocketAddr| {
            (is_one_machine || !listen.ip().is_loopback())
                .then(|| format!("{host}:{}", listen.port()))
        };
        let http = address(http);
        let has_own_path = Url::parse(url).is_ok_and(|url| {
            let (host, port) = (url.host_str().unwrap_or_default(), url.port_or_known_default());
            is_local(host) == is_one_machine && port.map(|port| format!("{host}:{port}")) != http
        });
        let url = has_own_path.then(|| Self::Url(url.to_owned()));
        [http.map(Self::Http), ssh.and_then(address).map(Self::Ssh), url]
            .into_iter()
            .flatten()
            .collect()
    }
}

fn is_local(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

impl Paths {
    /// Returns the reports of this server and of the linked ones.
    pub fn all(replica: &Replica) -> BTreeMap<ServerId, Self> {
        replica.presence::<Self>(SUBJECT).into_iter().collect()
    }

    /// Publishes the report of this server.
    pub async fn publish(&self, replica: &Replica) -> Result<(), EditError> {
        replica.publish_presence(SUBJECT, Some(self)).await
    }
}

impl PathWatch {
    /// Begins with the listeners that have answered in earlier runs of this server.
    pub fn load(replica: &Replica) -> Self {
        Self {
            answered: replica.record(SUBJECT, replica.me()).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Stores the listeners that have answered, if they have changed.
    pub async fn save(&self, replica: &Replica) -> Result<(), EditError> {
        if Self::load(replica).answered == self.answered {
            return Ok(());
        }
        replica.publish_record(SUBJECT, &self.answered).await
    }

    /// Takes the results of a round that began at `now`, and returns [`Paths::seen`].
    pub fn seen(
        &mut self,
        results: BTreeMap<Listener, Result<(), String>>,
        now: Duration,
    ) -> Vec<(Listener, Option<String>)> {
        if self.answered.len() > MAX_REMEMBERED {
            self.answered.retain(|listener| results.contains_key(listener));
        }
        let having = |is_ok: bool| {
            let chosen = results.iter().filter(|(_, result)| result.is_ok() == is_ok);
            BTreeSet::from_iter(chosen.map(|(listener, _)| listener.clone()))
        };
        self.answered.extend(having(true));
        let lost = lasting(&mut self.failing, having(false), now);
        let known = results.into_iter().filter(|(listener, _)| self.answered.contains(listener));
        let judged = known.map(|(listener, result)| {
            let failure = result.err().filter(|_| lost.contains(&listener));
            (listener, failure)
        });
        judged.collect()
    }

    /// Takes the members that are reachable without a link now, and returns [`Paths::indirect`].
    pub fn indirect(&mut self, members: BTreeSet<ServerId>, now: Duration) -> BTreeSet<ServerId> {
        lasting(&mut self.indirect, members, now)
    }
}

/// Returns the faults that each round has had for [`PATIENCE`]. `since` says when each one began.
fn lasting<T: Clone + Ord>(
    since: &mut BTreeMap<T, Duration>,
    mut faults: BTreeSet<T>,
    now: Duration,
) -> BTreeSet<T> {
    since.retain(|fault, _| faults.contains(fault));
    faults.retain(|fault| now >= *since.entry(fault.clone()).or_insert(now) + PATIENCE);
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_fails_only_if_it_has_answered_and_then_stays_silent() {
        let (mut watch, listener) = (PathWatch::default(), Listener::Ssh("a:22".to_owned()));
        let mut round = |second: u64, answers: bool| {
            let result = if answers { Ok(()) } else { Err(String::new()) };
            let seen = watch.seen([(listener.clone(), result)].into(), Duration::from_secs(second));
            seen.first().map(|(_, failure)| failure.is_some())
        };
        assert_eq!([round(0, false), round(60, false)], [None; 2]);
        for (second, answers) in [(70, true), (80, false), (90, true), (100, false), (110, false)] {
            assert_eq!(round(second, answers), Some(false), "{second}");
        }
        assert_eq!([round(120, false), round(130, true)], [Some(true), Some(false)]);
    }

    #[test]
    fn peers_try_only_addresses_that_lead_to_the_server() {
        let offered = |advertised: &str, listen: &str, url: &str| {
            let ssh = Some(SocketAddr::from(([0, 0, 0, 0], 22)));
            let all = Listener::all(advertised, listen.parse().unwrap(), ssh, url).into_iter();
            let text = |(Listener::Http(at) | Listener::Ssh(at) | Listener::Url(at)): Listener| at;
            Vec::from_iter(all.map(text)).join(" ")
        };
        assert_eq!(offered("a:1", "[::]:443", "https://team"), "a:443 a:22 https://team");
        assert_eq!(offered("a:1", "[::]:443", "https://a"), "a:443 a:22");
        assert_eq!(offered("[fd00::1]:1", "127.0.0.1:80", "http://localhost"), "[fd00::1]:22");
        assert_eq!(offered("[::1]:1", "[::1]:80", "https://team"), "[::1]:80 [::1]:22");
    }
}
