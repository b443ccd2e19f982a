//! Relaying agent sessions through the server that the agent is connected to, in one hop.

use std::io;

use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    net::{origin::Origin, peer::Open},
    wire::{self, MAX_UNAUTHENTICATED_FRAME},
};

/// Maximum number of chunks that are forwarded at a time. Each chunk comes from one packet.
const MAX_CHUNKS: usize = 32;
/// Chunks below this size are copied. A queued chunk keeps its whole receive buffer of up to 64 KiB
/// alive.
const COPY_BELOW: usize = 2 << 10;

/// Reply to [`Open::Relay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Relayed {
    Yes,
    NoAgent,
}

/// Opens a session with an agent through a server that it is connected to. Returns `None` if the
/// agent has disconnected from that server.
pub(super) async fn open(
    connection: &Connection,
    space: Uuid,
) -> Result<Option<(SendStream, RecvStream)>, io::Error> {
    let (mut send, mut receive) = connection.open_bi().await?;
    let failed = |error: wire::Error| io::Error::other(error);
    let open = Open::Relay { space, origin: Origin::current() };
    wire::write_frame(&mut send, &open, MAX_UNAUTHENTICATED_FRAME).await.map_err(failed)?;
    let relayed =
        wire::read_frame(&mut receive, MAX_UNAUTHENTICATED_FRAME).await.map_err(failed)?;
    Ok((relayed == Some(Relayed::Yes)).then_some((send, receive)))
}

/// Reports to the requesting server that the agent is not connected here.
pub(super) async fn refuse(requester: &mut SendStream) {
    wire::write_frame(requester, &Relayed::NoAgent, MAX_UNAUTHENTICATED_FRAME).await.ok();
}

/// Reports to the requesting server that the session has begun, and copies data both ways until it
/// ends.
pub(super) async fn copy(requester: (SendStream, RecvStream), agent: (SendStream, RecvStream)) {
    let (mut send, mut receive) = requester;
    let (mut to_agent, mut from_agent) = agent;
    if wire::write_frame(&mut send, &Relayed::Yes, MAX_UNAUTHENTICATED_FRAME).await.is_err() {
        return;
    }
    let forth = forward(&mut receive, &mut to_agent);
    let back = forward(&mut from_agent, &mut send);
    // The end of one direction leaves the other open. An error ends both.
    tokio::try_join!(forth, back).ok();
}

/// Forwards a stream to its end, without copying any but small chunks.
async fn forward(from: &mut RecvStream, to: &mut SendStream) -> io::Result<()> {
    let mut chunks = [const { Bytes::new() }; MAX_CHUNKS];
    while let Some(count) = from.read_chunks(&mut chunks).await? {
        let chunks = chunks.get_mut(..count).unwrap_or_default();
        for chunk in chunks.iter_mut().filter(|chunk| chunk.len() < COPY_BELOW) {
            *chunk = Bytes::copy_from_slice(chunk);
        }
        to.write_all_chunks(chunks).await?;
    }
    Ok(to.finish()?)
}
