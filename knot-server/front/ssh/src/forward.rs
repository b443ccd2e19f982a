//! Connections into a space: `-L`, `-D`, `-W`, Unix sockets, and jumps to other spaces.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use knot_core::agent::{Open, Refusal, Target};
use knot_server_state::app::{AgentReader, AgentWriter, agent_stream};
use russh::{
    Channel, ChannelOpenFailure,
    server::{ChannelOpenHandle, Handle, Msg},
};
use tokio::io::split;

use super::{
    channel::{ChannelWriter, pump},
    connection::{Connection, Peer},
    login, run_until,
};

/// Port number that a jump to another space uses.
pub(super) const SSH_PORT: u32 = 22;
/// Maximum number of nested jumps.
const MAX_JUMPS: usize = 4;
/// Size of the buffer between two nested connections, in bytes each way.
const BUFFER_SIZE: usize = 256 << 10;
/// How long a space may take to open a connection whose progress nobody sees.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a channel leads.
enum Leads {
    IntoSpace,
    /// To a nested connection, for a jump.
    ToGateway,
}

/// Connects a channel that the client opens, and replies to the client.
pub(super) async fn connect(
    connection: Arc<Connection>,
    channel: Channel<Msg>,
    handle: Handle,
    reply: ChannelOpenHandle,
    to: Target,
) {
    let Some(Some(_seat)) = run_until(&connection.abort, connection.seats.wait()).await else {
        return reply.reject(ChannelOpenFailure::ResourceShortage).await;
    };
    let state = connection.channel_state(channel.id());
    let (_, half) = channel.split();
    let out = ChannelWriter::new(half, handle);
    let result = run_until(&state.closed, open(&connection, to)).await;
    match result {
        Some(Ok((reader, writer, leads))) => {
            reply.accept().await;
            let until = match leads {
                Leads::IntoSpace => &connection.revoked,
                // The nested connection stops its own data, and then says why.
                Leads::ToGateway => &connection.abort,
            };
            run_until(until, pump(&connection, &state, &out, reader, writer)).await;
            let _ = out.half.close().await;
        }
        Some(Err(failure)) => reply.reject(failure).await,
        None => drop(reply),
    }
    connection.close_channel(out.half.id());
}

async fn open(
    connection: &Arc<Connection>,
    to: Target,
) -> Result<(AgentReader, AgentWriter, Leads), ChannelOpenFailure> {
    let login = connection.login.get().ok_or(ChannelOpenFailure::AdministrativelyProhibited)?;
    if !login.permissions.ports || connection.revoked.is_cancelled() {
        return Err(ChannelOpenFailure::AdministrativelyProhibited);
    }
    if let Target::Tcp { host, port } = &to
        && u32::from(*port) == SSH_PORT
        && let Some((reader, writer)) = jump(connection, host)
    {
        return Ok((reader, writer, Leads::ToGateway));
    }
    let failure = |code, why: &str| ChannelOpenFailure::Other { code, reason: why.to_owned() };
    let connector = login.space.as_ref().map_err(|why| failure(1, why))?;
    match connector.ready_within(&Open::Connect(to), CONNECT_TIMEOUT).await {
        Ok(session) => Ok((session.reader, session.writer, Leads::IntoSpace)),
        Err(agent_stream::Error::Refused { refusal: Refusal::TooMany, why }) => {
            Err(failure(4, &why))
        }
        Err(error) => {
            tracing::debug!(space = %connector.space(), %error, "SSH forwarding failed");
            Err(failure(2, &error.to_string()))
        }
    }
}

/// Opens a nested connection to this gateway if `host` names a space that the user may use. A login without a space
/// has no other hosts, so there the nested connection explains an unknown name.
fn jump(connection: &Arc<Connection>, host: &str) -> Option<(AgentReader, AgentWriter)> {
    let login = connection.login.get()?;
    if connection.peer.depth >= MAX_JUMPS {
        return None;
    }
    let name = host.strip_suffix(".knot").unwrap_or(host);
    if login.space.is_ok() {
        login::find_space(&connection.app, &login.caller, name).ok()?;
    }
    connection.has_jumps.store(true, Relaxed);
    let (ours, theirs) = tokio::io::duplex(BUFFER_SIZE);
    let peer = Peer {
        address: connection.peer.address,
        jumped: Some(name.to_owned()),
        depth: connection.peer.depth + 1,
        slot: None,
    };
    (connection.nest)(connection, theirs, peer);
    let (reader, writer) = split(ours);
    Some((Box::new(reader), Box::new(writer)))
}
