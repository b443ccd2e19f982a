//! WebSockets to API resources.

mod byte_writer;
mod watched;

use std::time::Duration;

use knot_api::routes::Target;
use reqwest::header::{HeaderMap, SEC_WEBSOCKET_ACCEPT};
use serde::Serialize;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

pub(crate) use self::byte_writer::ByteWriter;
use self::watched::Watched;
use super::client::{Client, Liveness};
use super::failure::Failure;

/// Maximum size of a received message, in bytes.
const MAX_MESSAGE_LEN: usize = 4 * 1024 * 1024;

/// Time limit for closing a WebSocket.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The query of a terminal's viewer that prefers another server to one that is cut off.
pub(crate) const NO_WAIT: &[(&str, &str)] = &[("failover", "true")];

/// WebSocket over a connection of the HTTP client.
pub(crate) type WebSocket = WebSocketStream<Watched>;

/// Returns a text message with JSON.
pub(crate) fn text(message: &impl Serialize) -> Message {
    Message::text(serde_json::to_string(message).unwrap_or_default())
}

/// Opens a WebSocket to an API resource. It fails once its server is in the state `limit`.
pub(crate) async fn open(
    client: &Client,
    target: &Target,
    query: &[(&str, &str)],
    limit: Liveness,
) -> Result<WebSocket, Failure> {
    Ok(open_with_headers(client, target, query, limit).await?.0)
}

/// Like [`open`], and also returns the headers of the response.
pub(crate) async fn open_with_headers(
    client: &Client,
    target: &Target,
    query: &[(&str, &str)],
    limit: Liveness,
) -> Result<(WebSocket, HeaderMap), Failure> {
    let key = generate_key();
    let response = client.upgrade(target, query, &key).await?;
    let accepted = response.headers().get(SEC_WEBSOCKET_ACCEPT).map(|value| value.as_bytes());
    if accepted != Some(derive_accept_key(key.as_bytes()).as_bytes()) {
        return Err(Failure::not_knot(format!(
            "{} did not open a WebSocket as requested",
            client.address()
        )));
    }
    let (watchdog, headers) = (client.watchdog_of(&response)?, response.headers().clone());
    let connection = response.upgrade().await.map_err(|error| client.connection_failure(&error))?;
    let connection = Watched::new(connection, watchdog, limit);
    let limits = WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE_LEN))
        .max_frame_size(Some(MAX_MESSAGE_LEN));
    Ok((WebSocketStream::from_raw_socket(connection, Role::Client, Some(limits)).await, headers))
}
