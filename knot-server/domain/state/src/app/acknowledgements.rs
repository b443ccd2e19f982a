//! Waits until other servers hold what a request has written.
//!
//! That covers all that the request has changed or deleted, and takes one round trip.

use std::{sync::LazyLock, time::Duration};

use knot_core::{
    id::{Id, ServerId},
    model::WritePolicy,
    replica::Writes,
};
use tokio::time::{Instant, timeout};

use super::{App, Reachability, cluster::members};

/// How long a response waits for the confirmations of reachable servers.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How much longer a busy replica may take to report the result.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The id of the write policy, which every write looks up.
static POLICY: LazyLock<Id<WritePolicy>> = LazyLock::new(WritePolicy::id);

/// Returns the number of copies for requests that name none.
pub fn by_default(app: &App) -> u64 {
    app.replica.get(*POLICY).map_or(1, |policy| policy.copies.max(1))
}

/// Waits until `wanted` servers hold the writes, or all reachable ones, for a limited time. Returns
/// how many are known to hold them, including this one.
pub async fn wait(app: &App, writes: &Writes, wanted: u64) -> u64 {
    let deadline = Instant::now() + TIMEOUT;
    let mut changes = app.cluster.changes();
    let possible = || reachable_servers(app).min(usize::try_from(wanted).unwrap_or(usize::MAX));
    let confirmed = async {
        loop {
            let (servers, left) = (possible(), deadline.saturating_duration_since(Instant::now()));
            let server_lost = async {
                while possible() >= servers {
                    changes.changed().await.ok()?;
                }
                Some(())
            };
            tokio::select! {
                copies = app.replica.copies(writes, servers, left) => return copies as u64,
                Some(()) = server_lost => {}
            }
        }
    };
    timeout(TIMEOUT + REPORT_TIMEOUT, confirmed).await.unwrap_or(1)
}

fn reachable_servers(app: &App) -> usize {
    let servers = members(app).into_iter().map(|server| ServerId(server.id().uuid()));
    servers.filter(|server| app.reachability(*server) == Reachability::Reachable).count()
}
