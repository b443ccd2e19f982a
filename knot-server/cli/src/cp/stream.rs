//! The stream of bytes to the SFTP server of a space, over a WebSocket.

use std::sync::{Arc, OnceLock};

use futures_util::{SinkExt, StreamExt};
use knot_api::ports::END;
use knot_api::{Desired, Observed, Space, routes};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::{Bytes, Message};

use crate::client::{Client, Liveness, Watchdog};
use crate::failure::{Exit, Failure};
use crate::websocket;

/// Size of the buffer between SFTP and the WebSocket in each direction, in bytes.
const BUFFER_LEN: usize = 256 * 1024;

/// The states of a space in which a connection succeeds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Running,
    /// If the space does not run, its owner gets the files that survive a stop.
    AlsoStopped,
}

/// The state of a stream's connection.
pub(super) struct Connection {
    pub(super) watchdog: Watchdog,
    reach: Reach,
    /// The reason with which the server has closed the connection.
    pub(super) reason: Arc<OnceLock<String>>,
}

impl Connection {
    /// Returns why the stream has ended, if the server can tell.
    pub(super) async fn cause(&self, client: &Client, space: &str) -> Option<String> {
        if let Some(reason) = self.reason.get() {
            return Some(reason.clone());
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

/// Connects to a space. Returns the stream, and the state of its connection. The stream ends if the
/// server falls silent. Dropping it ends the connection.
pub(super) async fn open(
    client: &Client,
    space: &str,
    reach: Reach,
) -> Result<(DuplexStream, Connection), Failure> {
    let query = (reach == Reach::AlsoStopped).then_some(("stopped", "true"));
    let socket = websocket::open(
        client,
        &routes::OPEN_FILES.at([space]),
        query.as_slice(),
        Liveness::Silent,
    )
    .await?;
    let watchdog = socket.get_ref().watchdog().clone();
    let reason = Arc::new(OnceLock::new());
    let connection = Connection { watchdog, reach, reason: Arc::clone(&reason) };
    let (mut sink, mut stream) = socket.split();
    let (ours, theirs) = tokio::io::duplex(BUFFER_LEN);
    let (mut reader, mut writer) = tokio::io::split(theirs);
    tokio::spawn(async move {
        let upload = async {
            let mut buffer = vec![0; 32 * 1024];
            while let Ok(count @ 1..) = reader.read(&mut buffer).await {
                let read = Bytes::copy_from_slice(buffer.get(..count).unwrap_or_default());
                if sink.send(Message::Binary(read)).await.is_err() {
                    return;
                }
            }
            sink.send(Message::text(END)).await.ok();
        };
        let download = async {
            while let Some(Ok(message)) = stream.next().await {
                let written = match message {
                    Message::Binary(data) => writer.write_all(&data).await,
                    Message::Close(Some(frame)) if !frame.reason.is_empty() => {
                        reason.set(frame.reason.to_string()).ok();
                        return;
                    }
                    Message::Text(_) | Message::Close(_) => return,
                    _ => Ok(()),
                };
                if written.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = upload => {}
            // When the server closes the WebSocket, the session is over.
            () = download => {}
        }
    });
    Ok((ours, connection))
}
