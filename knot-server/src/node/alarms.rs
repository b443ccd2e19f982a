//! Sends the problems that `doctor` would report to the cluster's channels.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use knot_core::{clock::Timestamp, model::Notifications};
use knot_facts::rendezvous;
use knot_server_monitoring::{
    health::{Finding, ServerOverview, Service, Vitals, has_faults},
    notifications::{
        Channel, Message,
        alarms::{Alarms, Ledger, Observation},
    },
};
use knot_server_state::app::cluster::server_id;
use tokio::time::{Instant, sleep, timeout};

use super::Node;

/// How often to look for problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How much longer each server waits than the one before it, which may be unable to reach a channel.
const TURN: Duration = Duration::from_secs(2 * 60);

/// Sends alarms until this server is removed from its cluster.
pub(super) async fn run(node: Node) {
    let began = Instant::now();
    let mut states = BTreeMap::<String, Alarms>::new();
    while !*node.net.removed().borrow() {
        let mut channels = Channel::all(node.net.keyring());
        channels.retain(|channel| !channel.is_heartbeat());
        if !channels.is_empty() {
            let seen = observe(&node, began.elapsed());
            let step = |channel: Channel| step(&node, states.remove(&channel.name), channel, &seen);
            states = join_all(channels.into_iter().map(step)).await.into_iter().collect();
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn observe(node: &Node, uptime: Duration) -> Observation {
    let overview = node.overview();
    let unlinked =
        overview.servers.iter().filter(|server| server.vitals.is_none() || !server.is_online());
    Observation {
        findings: overview.findings().into_iter().filter(Finding::is_alarm).collect(),
        unchecked: unlinked.map(ServerOverview::key_prefix).collect(),
        time: Timestamp::now(),
        uptime,
    }
}

/// Sends the alarms that are due to a channel. Returns the channel's name and its new state.
async fn step(
    node: &Node,
    state: Option<Alarms>,
    channel: Channel,
    seen: &Observation,
) -> (String, Alarms) {
    let (replica, subject) = (&node.replica, channel.ledger_subject());
    let mut ledgers = BTreeMap::from_iter(replica.all_records::<Ledger>(subject));
    let published = ledgers.remove(&replica.me()).unwrap_or_default();
    ledgers.retain(|server, _| replica.get(server_id(*server)).is_some());
    let mut alarms = state.unwrap_or_else(|| Alarms::new(published.clone()));
    // The other channels learn that this one fails.
    let (own, mut seen) = (Service::channel(replica, &channel.name).key(), seen.clone());
    seen.findings.retain(|finding| finding.key != own);
    let due = alarms.due(&seen, &Vec::from_iter(ledgers.values()), channel.delay() + turn(node));
    if let Some(message) = Message::of_alarms(&node.config.name, &due) {
        match channel.deliver(replica, &message).await {
            // Retrying for one closed mailbox would flood the others.
            Ok(_) => alarms.sent(due, &seen),
            Err(_) => alarms.failed(&seen),
        }
    }
    if *alarms.ledger() != published {
        // A failing database must not stop alarms. The next step tries again.
        timeout(CHECK_INTERVAL, replica.publish_record(subject, alarms.ledger())).await.ok();
    }
    (channel.name, alarms)
}

/// Returns how long this server leaves an alarm to the servers that it is linked to.
fn turn(node: &Node) -> Duration {
    let (me, mut servers) = (node.replica.me(), node.healthy_peers());
    // The peers count this server only while it is healthy. Otherwise, it comes last.
    if Vitals::of(&node.replica, me).is_some_and(|vitals| vitals.is_healthy()) {
        servers.push(me);
    }
    rendezvous::rank(Notifications::id().uuid(), &mut servers, |server| (*server, 1));
    // Its own fault may keep a server from sending, such as a lack of open files.
    servers.sort_by_key(|server| has_faults(&node.replica, *server));
    servers.iter().take_while(|server| **server != me).map(|_| TURN).sum()
}
