//! Finds links whose path drops the packets of full size that QUIC needs.
//!
//! Keep-alives are small, so such a link stays up while all larger data hangs. No new link can begin on that path,
//! because a handshake has packets of full size.

use std::time::Duration;

use quinn::{Connection, VarInt};
use tokio::time::timeout;

use super::{
    links::PeerLinks,
    peer::{CLOSE_REFUSED, Open},
};
use crate::{
    id::ServerId,
    wire::{self, MAX_UNAUTHENTICATED_FRAME},
};

/// The UDP payload that QUIC needs on every path, in bytes.
const FULL_SIZE: usize = 1_200;
/// How long to wait for each reply. QUIC repeats a lost packet several times meanwhile.
const ECHO_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of large questions that must stay unanswered, each between two small ones with a reply.
const ATTEMPTS: usize = 3;

impl PeerLinks {
    /// Returns whether packets of full size reach a peer; `None` without a link, or if small ones fail too.
    #[doc(hidden)]
    pub async fn carries_full_packets(&self, peer: ServerId) -> Option<bool> {
        let connection = self.connection(peer)?;
        for _ in 0..ATTEMPTS {
            echo(&connection, 0).await?;
            if echo(&connection, FULL_SIZE).await.is_some() {
                return Some(true);
            }
        }
        echo(&connection, 0).await.map(|()| false)
    }

    /// Closes a link that [drops packets](Self::carries_full_packets), so that its streams end or take another route.
    #[doc(hidden)]
    pub fn close_narrow(&self, peer: ServerId) {
        if let Some(connection) = self.connection(peer) {
            connection.close(CLOSE_REFUSED, b"packets of 1,200 bytes do not arrive");
        }
    }
}

/// Asks for a sign of life. The padding fills the packet that has the question, and the peer never reads it.
async fn echo(connection: &Connection, padding: usize) -> Option<()> {
    let mut question = wire::encode_frame(&Open::Echo, MAX_UNAUTHENTICATED_FRAME).ok()?;
    question.resize(question.len() + padding, 0);
    let (mut send, mut receive) = timeout(ECHO_TIMEOUT, connection.open_bi()).await.ok()?.ok()?;
    let reply = async {
        send.write_all(&question).await.ok()?;
        wire::read_frame::<_, bool>(&mut receive, MAX_UNAUTHENTICATED_FRAME).await.ok().flatten()
    };
    let reply = timeout(ECHO_TIMEOUT, reply).await;
    // Otherwise QUIC would repeat the padding for ever, and fill the packets of other streams with it.
    send.reset(VarInt::from_u32(0)).ok();
    reply.ok().flatten().map(drop)
}
