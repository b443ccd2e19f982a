//! The stream of bytes to the SFTP server of a space, over a WebSocket.

use futures_util::{SinkExt, StreamExt};
use knot_api::ports::END;
use knot_api::routes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::{Bytes, Message};

use crate::client::{Client, Liveness, Watchdog};
use crate::failure::Failure;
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

/// Connects to a space. Returns the stream, and the watchdog of its server. The stream ends if that
/// server falls silent. Dropping it ends the connection.
pub(super) async fn open(
    client: &Client,
    space: &str,
    reach: Reach,
) -> Result<(DuplexStream, Watchdog), Failure> {
    let query = (reach == Reach::AlsoStopped).then_some(("stopped", "true"));
    let socket = websocket::open(
        client,
        &routes::OPEN_FILES.at([space]),
        query.as_slice(),
        Liveness::Silent,
    )
    .await?;
    let watchdog = socket.get_ref().watchdog().clone();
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
    Ok((ours, watchdog))
}
