//! Peers whose handshakes overlap with a removal or with another handshake.

use std::{sync::Arc, time::Duration};

use knot_core::{
    model::Server,
    net::tls::{self, KeyStatus},
    schema::Schema,
    sim::{
        Action,
        quic::{self, NetworkConditions},
    },
};
use tokio::time::{sleep, timeout};

use super::fixture::{SECOND, cluster, document, endpoint, publish, remove};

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

/// After many edits, the network reads the next one up to 10 ms late.
#[test]
fn nothing_passes_between_a_removal_and_the_end_of_its_connection() {
    for edits in [100, 103, 106] {
        quic::run(async {
            let cluster = cluster(1, 3, Schema::new()).await;
            let fast = NetworkConditions { delay: 1..=1, ..NetworkConditions::default() };
            cluster.network().set_conditions(fast);
            for n in 0..edits {
                let edit = Action::edit(document(&cluster, 0), move |server| {
                    server.set(Server::zone, n.to_string());
                    Ok(())
                });
                cluster.ask(0, edit).await.unwrap();
                sleep(Duration::from_millis(1)).await;
            }
            remove(&cluster, 0, 2).await;
            let mut watches = Vec::new();
            for (from, to) in [(0, 1), (0, 2), (2, 0)] {
                watches.push(publish(&cluster, from, to).await);
            }
            sleep(SECOND).await;
            let arrived = Vec::from_iter(watches.iter_mut().map(|it| it.try_next().is_some()));
            assert_eq!(arrived, [true, false, false], "{edits} edits");
        });
    }
}

#[test]
fn a_link_whose_task_starts_late_does_not_replace_that_of_the_next_run() {
    quic::run(async {
        let mut cluster = cluster(1, 2, Schema::new()).await;
        let (mut statuses, peer) =
            (cluster.net(0).unwrap().links().watch(), cluster.id(1).unwrap());
        for _ in 0..24 {
            cluster.stop(1).await;
            cluster.start_again(1).unwrap();
            cluster.delay_tasks(4 * SECOND);
            let linked = statuses.wait_for(|statuses| statuses[&peer].linked);
            timeout(120 * SECOND, linked).await.unwrap().unwrap();
            // Delays that have begun continue.
            sleep(Duration::from_millis(1)).await;
            cluster.delay_tasks(Duration::ZERO);
            cluster.stop(1).await;
            cluster.start_again(1).unwrap();
            sleep(8 * SECOND).await;
            cluster.check_links().await.unwrap();
        }
    });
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
            let config = tls::server_config(
                &identity.key,
                chain.unwrap(),
                any,
                &[b"knot-peer/1", b"knot-probe/1"],
            );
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
