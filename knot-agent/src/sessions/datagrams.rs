//! Exchanges datagrams with a UDP port of the space.

use std::{io, net::Ipv4Addr};

use bytes::Bytes;
use knot_protocol::{
    agent::{Answer, Refusal},
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use tokio::net::UdpSocket;

use super::{Disconnected, Refused, answer, refuse};
use crate::{
    activity::Activity,
    stream::{Receiver, Sender},
};

/// Maximum length of a datagram, in bytes.
const MAX_DATAGRAM_LEN: usize = 64 << 10;

/// Exchanges datagrams with `port` until the server ends the stream.
pub(super) async fn exchange(
    port: u16,
    activity: &Activity,
    mut send: Sender,
    mut receive: Receiver,
) -> Result<(), Disconnected> {
    let socket = match connect(port).await {
        Ok(socket) => socket,
        Err(error) => {
            let why = format!("cannot use UDP port {port} of this space: {error}");
            return refuse(send, Refused { refusal: Refusal::Failed, why }).await;
        }
    };
    answer(&mut send, &Answer::Ready).await?;
    let forth = async {
        while let Some(datagram) = read_frame::<_, Bytes>(&mut receive, MAX_AGENT_FRAME).await? {
            activity.touch();
            if let Err(error) = socket.send(&datagram).await {
                // UDP is lossy, so the sender must cope with a lost datagram.
                tracing::debug!(%error, port, "cannot send a datagram");
            }
        }
        Ok(())
    };
    let back = async {
        let mut buffer = vec![0; MAX_DATAGRAM_LEN];
        loop {
            let n = match socket.recv(&mut buffer).await {
                Ok(n) => n,
                // Nothing listens on the port yet, so an earlier datagram was refused.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => continue,
                Err(error) => return Disconnected::from(error),
            };
            activity.touch();
            let datagram = Bytes::copy_from_slice(buffer.get(..n).unwrap_or_default());
            if let Err(error) = write_frame(&mut send, &datagram, MAX_AGENT_FRAME).await {
                return Disconnected::from(error);
            }
        }
    };
    tokio::select! {
        ended = forth => ended,
        disconnected = back => Err(disconnected),
    }
}

async fn connect(port: u16) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect((Ipv4Addr::LOCALHOST, port)).await?;
    Ok(socket)
}
