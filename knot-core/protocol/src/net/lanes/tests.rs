//! Streams that change their lanes, between two endpoints on loopback.

use std::{io, time::Duration};

use bytes::Bytes;
use quinn::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{steering::Steering, *};
use crate::{
    net::tls::tests::connect,
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};

/// One stream, and an end that accepts its lanes if `is_current`.
struct Pair {
    connection: Connection,
    opener: (Sender, Receiver),
    acceptor: (Sender, Receiver),
}

const ID: Uuid = Uuid::from_u128(7);

async fn pair(is_current: bool) -> Pair {
    let (connection, other) = connect().await;
    let mut opener = wrap(connection.open_bi().await.unwrap());
    opener.0.write_u8(0).await.unwrap();
    let mut acceptor = wrap(other.accept_bi().await.unwrap());
    acceptor.1.read_u8().await.unwrap();
    let widenable = Widenable::default();
    if is_current {
        widenable.insert(ID, &acceptor.0);
    }
    tokio::spawn(async move {
        while let Ok((send, mut receive)) = other.accept_bi().await {
            let lane = read_frame(&mut receive, MAX_AGENT_FRAME).await.unwrap().unwrap();
            widenable.join(lane, (send, receive)).await;
        }
    });
    Pair { connection, opener, acceptor }
}

async fn open(connection: Connection, lane: Lane) -> io::Result<Streams> {
    let (mut send, receive) = connection.open_bi().await?;
    write_frame(&mut send, &lane, MAX_AGENT_FRAME).await.unwrap();
    Ok((send, receive))
}

/// Returns whether the stream has continued on `count` lanes.
async fn switch(connection: &Connection, shared: &Arc<Shared>, bundle: u64, count: u8) -> bool {
    let open = |lane| open(connection.clone(), lane);
    let steering = Steering { shared: shared.clone(), id: ID, budget: Budget::default(), open };
    steering.switch(Lane { stream: ID, bundle, index: 0, count }, None).await.is_some()
}

fn pattern(length: usize) -> Bytes {
    (0..length).map(|n| (n % 251) as u8).collect()
}

async fn read_all(from: &mut Receiver) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    from.read_to_end(&mut all).await.map(|_| all)
}

#[tokio::test]
async fn bytes_keep_their_order_through_any_change_of_lanes() {
    let Pair { connection, opener: (mut forth, mut replies), acceptor: (mut back, mut requests) } =
        pair(true).await;
    let (shared, data) = (forth.0.clone(), pattern(6 << 20));
    let (is_done, mut done) = tokio::sync::watch::channel(false);
    let mut also_done = done.clone();
    let write = async {
        for piece in data.chunks(70_001) {
            forth.write_all(piece).await.unwrap();
        }
        done.wait_for(|done| *done).await.unwrap();
        forth.finish().unwrap();
    };
    let reply = async {
        for piece in data.chunks(100_003).map(|piece| data.slice_ref(piece)) {
            back.write_all_chunks(&mut [piece.slice(..3), Bytes::new(), piece.slice(3..)])
                .await
                .unwrap();
        }
        also_done.wait_for(|done| *done).await.unwrap();
        drop(back);
    };
    let switches = async {
        let mut accepted = 0;
        for (bundle, count) in (1..).zip([3, 16, 1, 2, 1, 1, 7, 16, 5, 1].repeat(4)) {
            accepted += u32::from(switch(&connection, &shared, bundle, count).await);
        }
        is_done.send_replace(true);
        accepted
    };
    let ((), (), accepted, requests, replies) =
        tokio::join!(write, reply, switches, read_all(&mut requests), read_all(&mut replies));
    assert!(accepted >= 3, "{accepted}");
    assert!(requests.unwrap() == data && replies.unwrap() == data);
}

#[tokio::test]
async fn an_end_that_takes_no_lanes_keeps_the_stream() {
    let Pair { connection, mut opener, mut acceptor } = pair(false).await;
    assert!(!switch(&connection, &opener.0.0, 1, 4).await);
    acceptor.0.write_all(b"all").await.unwrap();
    acceptor.0.finish().unwrap();
    assert_eq!(read_all(&mut opener.1).await.unwrap(), b"all");
}

#[tokio::test]
async fn bundles_that_nobody_reads_are_bounded() {
    let Pair { connection, opener, acceptor: _unread } = pair(true).await;
    for bundle in 1..=MAX_BUNDLES as u64 {
        assert_eq!(switch(&connection, &opener.0.0, bundle, 2).await, bundle < MAX_BUNDLES as u64);
    }
}

#[tokio::test]
async fn a_sender_notices_a_stop_on_its_new_lanes_and_takes_no_switch_for_one() {
    let Pair { connection, mut opener, mut acceptor } = pair(true).await;
    let stopped = tokio::spawn(acceptor.0.stopped());
    assert!(switch(&connection, &opener.0.0, 1, 4).await);
    acceptor.0.write_u8(5).await.unwrap();
    assert_eq!(opener.1.read_u8().await.unwrap(), 5);
    drop(opener.1);
    assert_eq!(stopped.await.unwrap(), Ok(Some(0_u8.into())));
}

#[tokio::test]
async fn a_gap_between_two_bundles_is_an_error() {
    let Pair { connection, mut opener, mut acceptor } = pair(true).await;
    // As if a relay had dropped these bytes.
    acceptor.0.0.sending.lock().written.1 += 3;
    assert!(switch(&connection, &opener.0.0, 1, 2).await);
    acceptor.0.write_all(b"later").await.unwrap();
    assert_eq!(read_all(&mut opener.1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

/// Like [`steer`], but each lane takes a long time to open.
fn steer_on_long_path(connection: Connection, stream: &Sender, budget: &Budget) {
    steer(stream, ID, budget, move |lane| {
        let connection = connection.clone();
        async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            open(connection, lane).await
        }
    });
}

#[tokio::test]
async fn stalled_transfers_keep_their_lanes_in_the_budget_and_a_late_one_still_moves() {
    let (budget, mut stalled) = (Budget(Arc::new(tokio::sync::Semaphore::new(12))), Vec::new());
    let begin = async || {
        let Pair { connection, opener, acceptor: (mut back, requests) } = pair(true).await;
        steer_on_long_path(connection, &opener.0, &budget);
        tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(1), &mut back).await });
        (opener.0, opener.1, requests)
    };
    // A stream takes at most half of the rest.
    let has_room = || budget.0.available_permits() >= 4;
    let lanes = |stream: &Sender| stream.0.sending.lock().lanes.len();
    while has_room() {
        let (forth, mut replies, requests) = begin().await;
        while lanes(&forth) == 1 && has_room() {
            replies.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
        }
        stalled.push((forth, replies, requests));
    }
    let mut late = begin().await;
    late.1.read_exact(&mut vec![0; 8 << 20]).await.unwrap();
    let held: usize = stalled.iter().map(|one| lanes(&one.0)).filter(|count| *count > 1).sum();
    assert!(held > 1 && held + budget.0.available_permits() <= 12, "{held}");
    drop(stalled);
    drop(budget.0.acquire_many(12).await.unwrap());
}

#[tokio::test]
async fn a_transfer_on_a_long_path_takes_lanes_from_the_budget_and_returns_them() {
    let Pair { connection, opener: (forth, mut replies), acceptor: (mut back, _requests) } =
        pair(true).await;
    let budget = Budget(Arc::new(tokio::sync::Semaphore::new(8)));
    steer_on_long_path(connection, &forth, &budget);
    tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(1), &mut back).await });
    while forth.0.sending.lock().lanes.len() == 1 {
        replies.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
    }
    assert!(forth.0.sending.lock().lanes.len() <= 4);
    assert!(budget.0.available_permits() < 8);
    drop((forth, replies));
    drop(budget.0.acquire_many(8).await.unwrap());
}
