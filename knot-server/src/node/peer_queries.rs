//! Queries between servers: about spaces, which only their home can answer, about the activity log,
//! and about changes that the other server may not hold yet.

use std::{io, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use knot_core::{
    id::ServerId,
    model::Server,
    net::{AppStream, Net, OpenStreamError},
    replica::{CausalityToken, Replica},
    schema::Entity as _,
    wire::{self, MAX_PEER_FRAME, MAX_UNAUTHENTICATED_FRAME},
};
use knot_spaces::home_queries::{HomeQuery, HomeQueryServer};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    access::AgentReader,
    activity::{Log, LogQuery, LogReply, Peers},
};

/// How long a server may take to send its query, or to answer one about the activity log.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait until the other members hold a change.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The first frame of a stream between two servers.
#[derive(Debug, Serialize, Deserialize)]
enum PeerQuery {
    /// Answered with a [`knot_spaces::home_queries::HomeReply`].
    Home(HomeQuery),
    /// Answered with a [`LogReply`].
    Log(LogQuery),
    /// Asks for the changes in a causality token. Answered with whether the server holds them, as
    /// soon as it does.
    Holds(String),
}

/// Answers queries from other servers until `stop` is cancelled.
pub(super) async fn serve(
    mut streams: mpsc::Receiver<AppStream>,
    spaces: HomeQueryServer,
    log: Log,
    replica: Replica,
    stop: CancellationToken,
) {
    while let Some(Some(stream)) = stop.run_until_cancelled(streams.recv()).await {
        let (spaces, log, replica) = (spaces.clone(), log.clone(), replica.clone());
        // These tasks are bounded by the streams that a connection may open, and end with their
        // stream.
        tokio::spawn(answer(stream, spaces, log, replica));
    }
}

async fn answer(stream: AppStream, spaces: HomeQueryServer, log: Log, replica: Replica) {
    let AppStream { peer, mut send, mut receive } = stream;
    let query = wire::read_frame(&mut receive, MAX_UNAUTHENTICATED_FRAME);
    let Ok(Ok(Some(query))) = timeout(QUERY_TIMEOUT, query).await else { return };
    let closed = send.stopped();
    let reply = async {
        match query {
            PeerQuery::Home(query) => spaces.answer(&query, &mut send).await,
            PeerQuery::Log(query) => {
                let reply = log.answer(peer, query).await;
                let sent = wire::write_frame(&mut send, &reply, MAX_PEER_FRAME).await;
                sent.map_err(io::Error::other)
            }
            PeerQuery::Holds(token) => {
                let token = CausalityToken::from_text(&token).map_err(io::Error::other)?;
                let holds = replica.wait_for(&token, SPREAD_TIMEOUT).await.is_ok();
                let sent = wire::write_frame(&mut send, &holds, MAX_PEER_FRAME).await;
                sent.map_err(io::Error::other)
            }
        }
    };
    tokio::select! {
        done = reply => {
            if done.is_ok() && send.finish().is_ok() {
                send.stopped().await.ok();
            }
        }
        _ = closed => {}
    }
}

/// Sends a query to the home of a space, and returns the stream with its reply.
pub(super) async fn ask_home(
    net: &Net,
    home: ServerId,
    query: HomeQuery,
) -> Result<AgentReader, OpenStreamError> {
    ask(net, home, &PeerQuery::Home(query)).await
}

async fn ask(
    net: &Net,
    server: ServerId,
    query: &PeerQuery,
) -> Result<AgentReader, OpenStreamError> {
    let (mut send, receive) = net.open_app_stream(server).await?;
    let sent = wire::write_frame(&mut send, query, MAX_UNAUTHENTICATED_FRAME).await;
    sent.map_err(io::Error::other)?;
    send.finish().map_err(io::Error::other)?;
    Ok(Box::new(receive))
}

/// Waits until all members that this server is connected to hold these changes, for a limited time.
pub(super) async fn wait_for_members(net: &Net, changes: &CausalityToken) {
    let asked = linked(net).into_iter().map(|member| async move {
        let query = PeerQuery::Holds(changes.to_text());
        if let Ok(mut reply) = ask(net, member, &query).await {
            wire::read_frame::<_, bool>(&mut reply, MAX_PEER_FRAME).await.ok();
        }
    });
    // A member that does not answer in time is about to lose its connection.
    timeout(SPREAD_TIMEOUT, join_all(asked)).await.ok();
}

/// Returns the members that this server is connected to.
fn linked(net: &Net) -> Vec<ServerId> {
    let peers = net.links().watch();
    let peers = peers.borrow();
    peers.iter().filter(|(_, peer)| peer.linked).map(|(server, _)| *server).collect()
}

/// The members from which this server copies the activity log.
pub(super) struct LogPeers {
    pub(super) net: Net,
    pub(super) replica: Replica,
}

impl Peers for LogPeers {
    fn linked(&self) -> Vec<ServerId> {
        linked(&self.net)
    }

    fn to_export(&self) -> Vec<ServerId> {
        let (me, members) = (self.replica.me(), self.replica.list::<Server>());
        let members = members.iter().filter(|server| server.key.is_some());
        let mut servers = vec![me];
        // One member is enough for the removed servers.
        if members.map(|server| server.id().uuid()).min() == Some(me.0) {
            let removed = self.replica.tombstones(Server::KIND).into_iter();
            servers.extend(removed.map(|tombstone| ServerId(tombstone.doc.uuid)));
        }
        servers
    }

    fn ask(&self, peer: ServerId, query: LogQuery) -> BoxFuture<'_, Result<LogReply, String>> {
        Box::pin(async move {
            let exchange = async {
                let mut reply =
                    ask(&self.net, peer, &PeerQuery::Log(query)).await.map_err(io::Error::other)?;
                wire::read_frame(&mut reply, MAX_PEER_FRAME).await.map_err(io::Error::other)
            };
            match timeout(QUERY_TIMEOUT, exchange).await {
                Ok(Ok(Some(reply))) => Ok(reply),
                Ok(Ok(None)) => Err("the server closed the stream".to_owned()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("the server did not respond in time".to_owned()),
            }
        })
    }
}
