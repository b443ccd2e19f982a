//! Addresses that change: checks the one that this server advertises, remembers which peers have not
//! learned of a new one, and links to members at the addresses that an operator names.

use std::{pin::pin, time::Duration};

use futures_util::future::join_all;
use knot_server_monitoring::health::AddressState;
use knot_server_operations::control::{Connected, EXCHANGE_TIMEOUT};
use knot_server_state::app::cluster::server_id;
use tokio::time::{sleep, timeout};

use super::Node;

/// How often to check the advertised address.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Delay before the first check, and before the one that confirms a failure.
const SHORT_DELAY: Duration = Duration::from_secs(1);
/// How long `connect` waits for the documents of a member.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this server's [`AddressState`] current, until the future is dropped.
pub(super) async fn watch(node: Node) {
    let Node { replica, net, .. } = &node;
    let mut state = AddressState::of(replica, replica.me());
    let (mut statuses, mut check) = (net.links().watch(), pin!(node.is_address_dead(SHORT_DELAY)));
    loop {
        statuses.mark_unchanged();
        state.unaware.retain(|peer| {
            replica.get(server_id(*peer)).is_some() && !net.links().is_reachable(*peer)
        });
        // The next round repeats a commit that has failed.
        state.publish(replica).await.ok();
        tokio::select! {
            Ok(()) = statuses.changed() => {}
            is_dead = &mut check => {
                if is_dead == Some(true) && !state.is_dead {
                    let address = &node.config.quic_advertise;
                    tracing::warn!(address, "this server does not respond at its `quic.advertise`");
                }
                state.is_dead = is_dead.unwrap_or(state.is_dead);
                check.set(node.is_address_dead(CHECK_INTERVAL));
            }
        }
    }
}

impl Node {
    /// Checks the advertised address after a delay. A failure counts only if it repeats.
    async fn is_address_dead(&self, after: Duration) -> Option<bool> {
        for delay in [after, SHORT_DELAY] {
            sleep(delay).await;
            if self.net.check_own_address().await? {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Links to the members at these addresses, and takes their documents.
    pub(super) async fn connect(&self, addresses: Vec<String>) -> Vec<Connected> {
        let connect = |address: String| async move {
            let member = timeout(EXCHANGE_TIMEOUT, self.connect_to(&address)).await;
            let member = member.unwrap_or_else(|_| Err("it took too long: try again".to_owned()));
            Connected::new(address, member)
        };
        join_all(addresses.into_iter().map(connect)).await
    }

    async fn connect_to(&self, address: &str) -> Result<String, String> {
        let member = self.net.connect(address).await.map_err(|error| error.to_string())?;
        // The documents arrive later if this takes too long.
        self.net.catch_up(member, CATCH_UP_TIMEOUT).await.ok();
        let known = self.replica.get(server_id(member));
        let name = known.map_or_else(|| member.to_string(), |server| server.name.clone());
        self.record("connect-server", &name).await;
        Ok(name)
    }
}
