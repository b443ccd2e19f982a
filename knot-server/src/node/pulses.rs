//! Exchanges [pulses](Pulses) with peers, while a replica cannot carry the vitals.

use std::{iter, time::Duration};

use futures_util::future::join_all;
use knot_core::{id::ServerId, replica::Changed};
use knot_facts::servers::set_stalled_keepers;
use knot_server_monitoring::health::{Pulses, Vitals};
use tokio::time::{sleep, timeout};

use super::{Node, peer_queries::exchange_pulses};

/// The time between two ticks.
const TICK: Duration = Duration::from_secs(1);
/// How long an exchange may delay the next tick.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the future is dropped.
pub(super) async fn run(node: Node) {
    let Node { replica, net, .. } = &node;
    let (me, pulses) = (replica.me(), Pulses::of(replica));
    let is_vitals = |changed| matches!(changed, Changed::Record(doc) if doc.kind == Vitals::KIND);
    let mut arrivals = replica.watch_where(is_vitals);
    loop {
        let heard = iter::from_fn(|| arrivals.try_next()).map(|one| ServerId(one.subject().uuid));
        let (heard, linked) = (Vec::from_iter(heard), net.links().linked());
        let due = pulses.lock().tick(me, &linked, &heard);
        let stalled = pulses.lock().stalled_keepers();
        set_stalled_keepers(replica, stalled);
        let exchanges = Vec::from_iter(due.into_iter().map(|peer| exchange_pulses(&node, peer)));
        let ((), _) = tokio::join!(sleep(TICK), timeout(EXCHANGE_TIMEOUT, join_all(exchanges)));
    }
}
