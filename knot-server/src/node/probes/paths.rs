//! Tries the listeners of a few peers and the links to them, and publishes this server's [`Paths`].
//!
//! A listener gets only a TCP handshake, and a URL a request for `/livez`. Neither is logged or counted as a request.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::{join_all, select_ok};
use knot_core::{backoff::Backoff, id::ServerId, net::resolve};
use knot_input::keyword::boolean;
use knot_server_monitoring::{
    health::{Listener, PathWatch, Paths, Vitals},
    outbound,
};
use knot_server_operations::config::Config;
use parking_lot::Mutex;
use reqwest::{Client, Url};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::node::Node;

/// Whether other servers try this server's HTTP and SSH listeners and its `http.url`. [default: on]
const VARIABLE: &str = "KNOT_PEER_CHECKS";
/// The times between two rounds. They start over when a link changes, so that a new peer is tried soon.
const DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// The time limit of each look-up, connection, request and commit.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Number of peers whose listeners a server tries.
const NEIGHBOURS: usize = 2;
/// Number of links that a round tries, in addition to those that have failed.
const LINKS: usize = 4;
/// Maximum number of a name's addresses to try.
const MAX_ADDRESSES: usize = 4;

/// The client for the URLs of the current neighbours. Creating one reads all CAs of the machine.
type Clients = Mutex<BTreeMap<String, Client>>;

/// Keeps this server's [`Paths`] current, until the future is dropped.
pub(super) async fn run(node: Node) {
    let Node { replica, net, .. } = &node;
    let mut paths = Paths { offered: offered(&node.config), ..Paths::default() };
    let (mut watch, clients) = (PathWatch::load(replica), Clients::default());
    let (began, mut delays, mut statuses) = (Instant::now(), DELAYS, net.links().watch());
    let (mut last, mut round) = (began, 0_usize);
    loop {
        if Paths::all(replica).get(&replica.me()) != Some(&paths) {
            paths.publish(replica).await.ok();
        }
        // A mirror must write nothing that lasts. The next round repeats a commit that has failed.
        if !replica.is_mirror() {
            timeout(TIMEOUT, watch.save(replica)).await.ok();
        }
        let due = last + delays.next_delay();
        tokio::select! {
            Ok(()) = statuses.changed() => {
                delays.reset();
                sleep(delays.first).await;
            }
            () = sleep_until(due) => {}
        }
        (last, round) = (Instant::now(), round.wrapping_add(1));
        let (results, ()) = tokio::join!(
            try_neighbours(&node, &clients),
            try_links(&node, round, &mut paths.narrow)
        );
        let members = statuses.borrow().clone();
        let indirect = members.iter().filter(|(_, status)| status.up && !status.linked);
        paths.indirect = watch.indirect(indirect.map(|(id, _)| *id).collect(), last - began);
        paths.seen = watch.seen(results, last - began);
        paths.narrow.retain(|peer| members.contains_key(peer));
    }
}

fn offered(config: &Config) -> BTreeSet<Listener> {
    let chosen = std::env::var(VARIABLE).ok().and_then(|text| {
        boolean(&text).inspect_err(|error| tracing::warn!(%error, "ignoring {VARIABLE}")).ok()
    });
    if chosen == Some(false) {
        return BTreeSet::new();
    }
    let ssh = config.ssh.then_some(config.ssh_listen);
    Listener::all(&config.quic_advertise, config.http_listen, ssh, &config.http_url)
}

/// Tries the listeners of the ready peers whose ids follow this server's.
async fn try_neighbours(node: &Node, clients: &Clients) -> BTreeMap<Listener, Result<(), String>> {
    let (replica, me) = (&node.replica, node.replica.me());
    let mut peers = Vec::from_iter(Paths::all(replica));
    peers.retain(|(id, _)| {
        *id != me && Vitals::of(replica, *id).is_some_and(|one| one.is_healthy())
    });
    peers.sort_by_key(|(id, _)| (*id < me, *id));
    let listeners = BTreeSet::from_iter(
        peers.into_iter().take(NEIGHBOURS).flat_map(|(_, paths)| paths.offered),
    );
    clients.lock().retain(|url, _| listeners.contains(&Listener::Url(url.clone())));
    let attempts = Vec::from_iter(listeners.into_iter().map(|one| try_listener(one, clients)));
    join_all(attempts).await.into_iter().flatten().collect()
}

/// Returns `None` if the attempt says nothing about the listener.
async fn try_listener(
    listener: Listener,
    clients: &Clients,
) -> Option<(Listener, Result<(), String>)> {
    let result = match &listener {
        Listener::Http(address) | Listener::Ssh(address) => connect(address).await?,
        Listener::Url(url) => request(&client(clients, url)?, url).await,
    };
    Some((listener, result))
}

async fn connect(address: &str) -> Option<Result<(), String>> {
    let mut all = timeout(TIMEOUT, resolve(address)).await.ok()?.ok()?;
    all.truncate(MAX_ADDRESSES);
    let attempts = Vec::from_iter(all.into_iter().map(|one| Box::pin(TcpStream::connect(one))));
    Some(match timeout(TIMEOUT, select_ok(attempts)).await {
        Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("no reply within {} s", TIMEOUT.as_secs())),
    })
}

fn client(clients: &Clients, url: &str) -> Option<Client> {
    let mut clients = clients.lock();
    if !clients.contains_key(url) {
        // An open connection would hide that new ones fail. Each address of a name gets a part of the time limit.
        let builder = outbound::client(&Url::parse(url).ok()?).pool_max_idle_per_host(0);
        let client = builder.connect_timeout(TIMEOUT).timeout(2 * TIMEOUT).build().ok()?;
        clients.insert(url.to_owned(), client);
    }
    clients.get(url).cloned()
}

/// Only an error of the server counts, because a proxy may demand a sign-in.
async fn request(client: &Client, url: &str) -> Result<(), String> {
    match client.get(format!("{}/livez", url.trim_end_matches('/'))).send().await {
        Ok(reply) if reply.status().is_server_error() => {
            Err(outbound::refusal_of(url, reply.status(), ""))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(outbound::no_response(url, &error)),
    }
}

/// Sends packets of full size over some links. A peer stays in `narrow` until a link to it carries them.
async fn try_links(node: &Node, round: usize, narrow: &mut BTreeSet<ServerId>) {
    let links = node.net.links();
    let mut linked = links.linked();
    let first = round.wrapping_mul(LINKS).checked_rem(linked.len()).unwrap_or_default();
    linked.rotate_left(first);
    let peers = BTreeSet::from_iter(linked.into_iter().take(LINKS).chain(narrow.clone()));
    let attempts = Vec::from_iter(peers.iter().map(|peer| links.carries_full_packets(*peer)));
    let results = join_all(attempts).await;
    for (peer, result) in peers.into_iter().zip(results) {
        match result {
            Some(true) => {
                narrow.remove(&peer);
            }
            // The link stays for one more round, so that the peer learns of the cause.
            Some(false) if narrow.insert(peer) => {
                tracing::warn!(%peer, "packets of 1,200 bytes do not reach a peer");
            }
            Some(false) => links.close_narrow(peer),
            None => {}
        }
    }
}
