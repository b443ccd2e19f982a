//! Streams between two servers on a simulated network that pauses or loses packets. All times are
//! virtual.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::time::Duration;

use knot_core::{
    id::{DocId, Kind},
    net::{AppStream, RoutedStream},
    schema::Schema,
    sim::quic::{self, Cluster, NetworkConditions, Storage},
};
use quinn::{RecvStream, SendStream};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

const SECOND: Duration = Duration::from_secs(1);

/// Starts two servers with this one-way delay, and opens a stream from the first to the second.
async fn connected(seed: u64, delay_ms: u64, loss: u8) -> (Cluster, RoutedStream, AppStream) {
    let conditions = NetworkConditions { delay: delay_ms..=delay_ms, loss, duplicates: 0 };
    let storages = vec![Storage::Memory; 2];
    let cluster = Cluster::start(seed, conditions, Schema::new(), storages).await.unwrap();
    sleep(5 * SECOND).await;
    let mut incoming = cluster.net(1).unwrap().take_app_streams().unwrap();
    let net = cluster.net(0).unwrap();
    let opened = net.open_routed_app_stream(cluster.id(1).unwrap()).await.unwrap();
    let accepted = incoming.recv().await.unwrap();
    (cluster, opened, accepted)
}

async fn transfer(send: &mut SendStream, receive: &mut RecvStream, length: usize) {
    let (data, mut received) = (vec![7; length], vec![0; length]);
    let (sent, read) = tokio::join!(send.write_all(&data), receive.read_exact(&mut received));
    sent.unwrap();
    read.unwrap();
    assert!(received == data);
}

/// Both ends fill their congestion windows, so QUIC's own probes would come too late at some delays.
#[test]
fn streams_with_full_windows_continue_soon_after_a_pause_of_20_seconds() {
    for delay_ms in [1, 5, 12, 25, 40] {
        quic::run(async {
            let (cluster, mut one, mut other) = connected(delay_ms, delay_ms, 0).await;
            let (links, peer) = (cluster.net(0).unwrap().links().clone(), cluster.id(1).unwrap());
            cluster.network().partition(2, &[]);
            let pause = async {
                timeout(2 * SECOND, one.lost.cancelled()).await.unwrap();
                assert!(!links.is_linked(peer));
                sleep(SECOND).await;
                assert!(!links.is_reachable(peer));
                sleep(18 * SECOND).await;
                cluster.network().heal();
                Instant::now()
            };
            let (healed, (), ()) = tokio::join!(
                pause,
                transfer(&mut one.send, &mut other.receive, 100 << 10),
                transfer(&mut other.send, &mut one.receive, 100 << 10),
            );
            assert!(healed.elapsed() < 3 * SECOND, "{delay_ms} ms: {:?}", healed.elapsed());
            // Neither server's attempts to dial during the pause replace the connection.
            sleep(10 * SECOND).await;
            assert!(links.is_linked(peer) && links.watch().borrow()[&peer].up);
            transfer(&mut one.send, &mut other.receive, 1).await;
        });
    }
}

/// In some of the shorter pauses, only one of the two servers notices the silence.
#[test]
fn presence_is_current_after_a_pause_of_any_length() {
    let subject = |n| DocId { kind: Kind::new("thing"), uuid: Uuid::from_u128(n) };
    quic::run(async {
        let (cluster, ..) = connected(1, 5, 0).await;
        let replicas = [0, 1].map(|at| cluster.replica(at).unwrap());
        for replica in replicas {
            replica.publish_presence(subject(0), Some(&true)).await.unwrap();
        }
        for tenths in (10..25).chain([200]) {
            let passing = subject(tenths.into());
            replicas[0].publish_presence(passing, Some(&true)).await.unwrap();
            sleep(SECOND).await;
            cluster.network().partition(2, &[]);
            sleep(SECOND * tenths / 10).await;
            replicas[0].publish_presence::<bool>(passing, None).await.unwrap();
            cluster.network().heal();
            sleep(2 * SECOND).await;
            for replica in replicas {
                assert_eq!(replica.presence::<bool>(subject(0)).len(), 2, "{tenths}");
                assert_eq!(replica.presence::<bool>(passing), [], "{tenths}");
            }
        }
    });
}

#[test]
fn a_peer_that_returns_with_a_new_process_ends_its_old_connection() {
    for (away, ended_within) in [(5, 1), (60, 0)] {
        quic::run(async {
            let (mut cluster, mut stream, _accepted) = connected(2, 5, 0).await;
            cluster.kill(1).await;
            sleep(away * SECOND).await;
            cluster.start_again(1).unwrap();
            let read = timeout(ended_within * SECOND, stream.receive.read_to_end(1)).await;
            assert!(read.unwrap().is_err());
        });
    }
}

/// Cubic alone gets 0.14 MB/s.
#[test]
fn a_transfer_with_80_ms_and_2_percent_loss_exceeds_a_megabyte_a_second() {
    quic::run(async {
        let (_cluster, mut one, mut other) = connected(3, 40, 2).await;
        let (length, began) = (8 << 20, Instant::now());
        transfer(&mut one.send, &mut other.receive, length).await;
        let rate = length as f64 / 1e6 / began.elapsed().as_secs_f64();
        println!("{rate:.2} MB/s");
        assert!(rate > 1.0, "{rate} MB/s");
    });
}
