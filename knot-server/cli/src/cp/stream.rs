//! The stream of bytes to the SFTP server of a space.

use knot_api::{Desired, Observed, Space, routes};
use knot_protocol::agent::Open;

use crate::byte_stream::ByteStream;
use crate::carrier::Carrier;
use crate::client::{Client, Liveness};
use crate::failure::{Exit, Failure};
use crate::lasting::Lasting;
use crate::websocket;

/// The states of a space in which a connection succeeds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Running,
    /// If the space does not run, its owner gets the files that survive a stop.
    AlsoStopped,
    /// In any state, the owner reads only the volumes that no service uses.
    Unused,
}

/// The state of a stream's connection.
pub(super) struct Connection {
    pub(super) carrier: Carrier,
    /// The address of the server through which it was opened.
    pub(super) server: String,
    reach: Reach,
}

impl Connection {
    fn of(stream: ByteStream, client: &Client, reach: Reach) -> (ByteStream, Self) {
        let connection = Self { carrier: stream.carrier.clone(), server: client.address(), reach };
        (stream, connection)
    }

    /// Returns why the stream has ended, if the server can tell.
    pub(super) async fn cause(&self, client: &Client, space: &str) -> Option<String> {
        if let Some(reason) = self.carrier.reason() {
            return Some(reason);
        }
        // A stop may end the SFTP server first, and then the stream ends without a reason.
        let shown = client.get::<Space>(&routes::GET_SPACE.at([space])).await;
        let cause = match shown.map(|shown| (shown.value.desired, shown.value.observed)) {
            Ok((_, Observed::Deleting | Observed::Gone)) => "the space was deleted",
            Ok((Desired::Stopped, _)) if self.reach == Reach::Running => "the space was stopped",
            Ok((_, Observed::Stopping)) => "the space is stopping",
            Err(failure) if matches!(failure.exit(), Exit::NotFound | Exit::NotAllowed) => {
                return Some(failure.to_string());
            }
            _ => return None,
        };
        Some(cause.to_owned())
    }
}

/// Connects to a space, with a lasting stream if it can have one. Returns the stream, and the state of its connection.
pub(super) async fn open(
    lasting: &Lasting,
    space: &str,
    reach: Reach,
) -> Result<(ByteStream, Connection), Failure> {
    if reach == Reach::Unused {
        return open_plain(lasting.client(), space, reach).await;
    }
    // Confined tokens and stopped spaces have only the plain route.
    let needs_plain = |failure: &Failure| {
        failure.has_code("forbidden")
            || reach == Reach::AlsoStopped && failure.has_code("not_running")
    };
    match ByteStream::lasting(lasting, routes::LASTING_FILES, space, &[], Open::Sftp).await {
        Err(failure) if needs_plain(&failure) => open_plain(lasting.client(), space, reach).await,
        opened => Ok(Connection::of(opened?, lasting.client(), reach)),
    }
}

/// Like [`open`]. The stream ends if its server falls silent.
pub(super) async fn open_plain(
    client: &Client,
    space: &str,
    reach: Reach,
) -> Result<(ByteStream, Connection), Failure> {
    let target = routes::OPEN_FILES.at([space]);
    let query: &[(&str, &str)] = match reach {
        Reach::Running => &[],
        Reach::AlsoStopped => &[("stopped", "true")],
        Reach::Unused => &[("unused", "true")],
    };
    let socket = websocket::open(client, &target, query, Liveness::Silent).await?;
    Ok(Connection::of(ByteStream::plain(socket), client, reach))
}
