//! Sessions with agents whose window follows the path.

use std::io;

use quinn::Connection;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Agents, OpenError, relay};
use crate::{
    id::ServerId,
    net::{
        lanes::{self, Budget, Opening, Receiver, Sender, Streams},
        links::PeerLinks,
    },
    wire::{MAX_AGENT_FRAME, write_frame},
};

/// A stream for one session with an agent. A transfer over a long path gets more [`lanes`].
#[derive(Debug)]
#[non_exhaustive]
pub struct AgentSession {
    /// Half of the stream that goes to the agent.
    pub send: Sender,
    /// Half of the stream that comes from the agent.
    pub receive: Receiver,
    /// See [`RoutedStream::lost`](crate::net::RoutedStream::lost).
    pub lost: CancellationToken,
}

/// The first hop of a session. Its lanes take the same, so that they fail together.
#[derive(Clone)]
enum Hop {
    Direct(Connection),
    Relay(PeerLinks, ServerId),
}

impl Hop {
    async fn open(self, space: Uuid, first: Opening) -> io::Result<Streams> {
        let (mut send, receive) = match self {
            Self::Direct(connection) => connection.open_bi().await?,
            Self::Relay(links, server) => {
                let stream = relay::open(&links, server, space).await?;
                stream.map(|one| (one.send, one.receive)).ok_or(io::ErrorKind::NotConnected)?
            }
        };
        write_frame(&mut send, &first, MAX_AGENT_FRAME).await.map_err(io::Error::other)?;
        Ok((send, receive))
    }
}

impl Agents {
    /// Like [`Agents::open_routed`], for a session that may carry much data.
    ///
    /// # Errors
    /// The agent could not be reached.
    pub async fn open_session(&self, space: Uuid) -> Result<AgentSession, OpenError> {
        let (mut stream, relay) = self.open_any(space).await?;
        let hop = self.hop(space, relay);
        let id = Uuid::new_v4();
        if hop.is_some() {
            let written =
                write_frame(&mut stream.send, &Opening::Widenable(id), MAX_AGENT_FRAME).await;
            written.map_err(io::Error::other)?;
        }
        let (send, receive) = lanes::wrap((stream.send, stream.receive));
        if let Some(hop) = hop {
            lanes::steer(&send, id, &self.budget, move |lane| {
                hop.clone().open(space, Opening::Lane(lane))
            });
        }
        Ok(AgentSession { send, receive, lost: stream.lost })
    }

    /// Returns the lanes that this server may add to its streams.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Returns the first hop to an agent, unless the relay is not known to have the agent.
    fn hop(&self, space: Uuid, relay: Option<ServerId>) -> Option<Hop> {
        let Some(relay) = relay else {
            return self.current(space).map(|link| Hop::Direct(link.connection));
        };
        self.holders(space).contains(&relay).then(|| Hop::Relay(self.links.clone(), relay))
    }
}
