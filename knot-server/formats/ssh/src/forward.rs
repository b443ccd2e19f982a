//! Connections into a space: `-L`, `-D`, `-W`, Unix sockets, and jumps to other spaces.

use std::sync::Arc;

use knot_protocol::agent::{Open, Refusal, Target};
use russh::{
    Channel, ChannelOpenFailure,
    server::{ChannelOpenHandle, Handle, Msg},
};
use tokio::io::split;

use super::{
    channel::{ChannelWriter, pump},
    connection::Connection,
    connector, run_until,
    space::{AgentReader, AgentWriter, OpenError},
};

/// Port number that a jump to another space uses.
const SSH_PORT: u16 = 22;

/// Where a channel leads.
enum Leads {
    IntoSpace,
    /// To a nested connection, for a jump.
    ToEndpoint,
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
                Leads::ToEndpoint => &connection.abort,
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
    connection: &Connection,
    to: Target,
) -> Result<(AgentReader, AgentWriter, Leads), ChannelOpenFailure> {
    let login = connection.login.get();
    if login.is_some_and(|login| !login.permissions.ports) || connection.revoked.is_cancelled() {
        return Err(ChannelOpenFailure::AdministrativelyProhibited);
    }
    if let Target::Tcp { host, port: SSH_PORT } = &to
        && let Some(nested) = connection.endpoint.jump(host).await
    {
        let (reader, writer) = split(nested);
        return Ok((Box::new(reader), Box::new(writer), Leads::ToEndpoint));
    }
    let login = login.ok_or(ChannelOpenFailure::AdministrativelyProhibited)?;
    let failure = |code, why: &str| ChannelOpenFailure::Other { code, reason: why.to_owned() };
    let space = login.space.as_ref().map_err(|why| failure(1, why))?;
    match connector::ready_in_time(&**space, &Open::Connect(to)).await {
        Ok(session) => Ok((session.reader, session.writer, Leads::IntoSpace)),
        Err(OpenError::Refused { refusal: Refusal::TooMany, why }) => Err(failure(4, &why)),
        Err(error) => {
            tracing::debug!(from = %connection.from, %error, "SSH forwarding failed");
            Err(failure(2, &error.to_string()))
        }
    }
}
