//! Flow control between two endpoints on loopback.

use std::net::SocketAddr;

use quinn::{Connection, Endpoint};

use super::*;

/// Returns both ends of a connection: the client's and the server's.
pub(in crate::net) async fn connect() -> (Connection, Connection) {
    let key = KeyPair::generate().unwrap();
    let chain = || vec![key.self_signed("test").unwrap()];
    let accept: KeyVerifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Accepted);
    let server = server_config(&key, chain(), Arc::clone(&accept), &[b"test"]).unwrap();
    let client = client_config(&key, chain(), Accept::Known(accept), b"test").unwrap();
    let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
    let server = Endpoint::server(server, loopback).unwrap();
    let address = server.local_addr().unwrap();
    let connecting = Endpoint::client(loopback).unwrap().connect_with(client, address, "test");
    let accepting = async { server.accept().await.unwrap().await.unwrap() };
    let (client, server) = tokio::join!(connecting.unwrap(), accepting);
    (client.unwrap(), server)
}

#[tokio::test]
async fn a_stream_that_nobody_reads_holds_one_window_and_blocks_no_other() {
    let (client, server) = connect().await;
    let (mut unread, _) = client.open_bi().await.unwrap();
    let (mut read, _) = client.open_bi().await.unwrap();
    let window = vec![0; usize::try_from(STREAM_WINDOW).unwrap()];
    unread.write_all(&window).await.unwrap();
    let other_stream = async {
        read.write_all(&window).await.unwrap();
        let _unread = server.accept_bi().await.unwrap();
        let (_, mut receive) = server.accept_bi().await.unwrap();
        receive.read_exact(&mut window.clone()).await.unwrap();
    };
    tokio::select! {
        biased;
        _ = unread.write_all(&[0]) => panic!("the stream holds more than its window"),
        () = other_stream => {}
    }
}
