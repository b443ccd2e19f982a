//! Resolves the names that the members advertise, again and again. That also keeps their last addresses current.

use std::time::Duration;

use futures_util::future::join_all;
use knot_core::{model::Server, net::resolve, replica::Replica};
use knot_server_monitoring::health::{DnsFailures, Probes};
use knot_server_state::app::cluster::server_id;
use tokio::time::sleep;

/// The shortest time between two rounds. With two deadlines of a look-up, a fault appears within 34 s.
const INTERVAL: Duration = Duration::from_secs(10);

/// Reports the names that do not resolve, until the future is dropped.
pub(super) async fn run(replica: Replica, probes: Probes) {
    let mut before = DnsFailures::default();
    loop {
        let members = replica.list::<Server>().into_iter().filter(|server| server.key.is_some());
        let lookups = Vec::from_iter(members.map(|server| failure(server.quic.clone())));
        let round = async {
            let now = DnsFailures(join_all(lookups).await.into_iter().flatten().collect());
            let this = replica.get(server_id(replica.me()));
            let name = this.map(|server| server.name.clone()).unwrap_or_default();
            probes.report("dns", now.fault(&before, &name));
            now
        };
        let (now, ()) = tokio::join!(round, sleep(INTERVAL));
        before = now;
    }
}

async fn failure(address: String) -> Option<(String, String)> {
    let seen = resolve(&address).await.err()?.to_string();
    Some((address, seen))
}
