//! Finds out whether UDP reaches a server, without a key or a handshake.
//!
//! A QUIC server answers a packet of an unknown version with the versions that it knows (RFC 9000, section 6). It
//! keeps no state for that, and logs nothing.

use std::{
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use tokio::{net::UdpSocket, time::timeout};

/// A long header with a reserved version. The zeros after it are two empty connection ids, and padding.
const HEADER: [u8; 5] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a];
/// Servers ignore a shorter packet, in bytes.
const SIZE: usize = 1_200;
/// How often to send the packet, and how long to wait each time.
const ATTEMPTS: usize = 4;
const PATIENCE: Duration = Duration::from_millis(750);

/// Waits until the QUIC server at an address replies.
///
/// # Errors
/// No reply has arrived within three seconds, or the system has refused the packet.
pub async fn knock(address: SocketAddrV4) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(address).await?;
    let (mut packet, mut reply) = (HEADER.to_vec(), [0_u8; 256]);
    packet.resize(SIZE, 0);
    for _ in 0..ATTEMPTS {
        socket.send(&packet).await?;
        if let Ok(received) = timeout(PATIENCE, socket.recv(&mut reply)).await {
            return received.map(drop);
        }
    }
    Err(io::Error::new(ErrorKind::TimedOut, "no reply"))
}

#[cfg(all(test, feature = "net"))]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::net::{
        KeyFingerprint, KeyPair,
        tls::{self, KeyStatus, KeyVerifier},
    };

    #[tokio::test]
    async fn a_server_that_accepts_no_key_replies() {
        let key = KeyPair::generate().unwrap();
        let verifier: KeyVerifier = Arc::new(|_: &KeyFingerprint| KeyStatus::Unknown);
        let chain = vec![key.self_signed("test").unwrap()];
        let config = tls::server_config(&key, chain, verifier, &[b"test"]).unwrap();
        let server = quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let port = server.local_addr().unwrap().port();
        knock(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).await.unwrap();
    }
}
