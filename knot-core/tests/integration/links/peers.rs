//! Peers whose handshakes overlap with a removal or with another handshake.

use std::{sync::Arc, time::Duration};

use knot_core::{
    net::tls::{self, KeyStatus},
    schema::Schema,
    sim::quic::{self, NetworkConditions},
};
use tokio::time::sleep;

use super::fixture::{SECOND, cluster, endpoint, remove};

/// The server with the lower id dials first, so both servers take both parts.
#[test]
fn a_server_that_is_removed_at_any_moment_of_its_handshake_is_not_linked() {
    for (by, at, millis) in (0..2_400).step_by(200).flat_map(|ms| [(0, 2, ms), (2, 0, ms)]) {
        quic::run(async {
            let mut cluster = cluster(1, 3, Schema::new()).await;
            cluster.stop(at).await;
            let slow = NetworkConditions { delay: 300..=300, ..NetworkConditions::default() };
            cluster.network().set_conditions(slow);
            cluster.start_again(at).unwrap();
            sleep(Duration::from_millis(millis)).await;
            remove(&cluster, by, at).await;
            sleep(6 * SECOND).await;
            cluster.check_links().await.unwrap_or_else(|error| panic!("{millis} ms: {error}"));
            assert_eq!(cluster.net(at).unwrap().links().linked(), [], "{millis} ms");
        });
    }
}

#[test]
fn a_refusal_that_arrives_after_a_new_link_does_not_count() {
    const CLOSE_SECOND_RUN: u32 = 4;
    for is_linked in [false, true] {
        quic::run(async {
            let mut cluster = cluster(1, 2, Schema::new()).await;
            cluster.stop(1).await;
            // The peer at another address, where it is slow to answer.
            let identity = cluster.identity(1).unwrap();
            let (chain, any) =
                (identity.chain(&identity.key), Arc::new(|_: &_| KeyStatus::Accepted));
            let config = tls::server_config(&identity.key, chain.unwrap(), any, &[b"knot-peer/1"]);
            let slow = endpoint(&cluster, 1, Some(config.unwrap()));
            let (net, address) = (cluster.net(0).unwrap(), slow.local_addr().unwrap().to_string());
            let mut refused_by = net.refused_by();
            let dialling = net.clone();
            tokio::spawn(async move { dialling.connect(&address).await });
            // The first connection only finds out who is there.
            slow.accept().await.unwrap().await.ok();
            let connection = slow.accept().await.unwrap().await.unwrap();
            if is_linked {
                cluster.start_again(1).unwrap();
                sleep(2 * SECOND).await;
                assert_eq!(net.links().linked().len(), 1);
            }
            assert_eq!(connection.close_reason(), None);
            refused_by.mark_unchanged();
            connection.close(CLOSE_SECOND_RUN.into(), b"another run is linked");
            sleep(SECOND).await;
            assert_eq!(refused_by.has_changed().unwrap(), !is_linked);
        });
    }
}
