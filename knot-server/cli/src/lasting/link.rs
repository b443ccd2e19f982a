//! Turns a WebSocket into a link of a stream.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use knot_api::routes::Target;
use knot_lasting::{Link, Reply};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::io::StreamReader;
use uuid::Uuid;

use super::history::History;
use crate::client::{Client, Liveness, cause};
use crate::failure::Failure;
use crate::websocket::{self, ByteWriter};

/// How long the first frame may take. A server has it before it opens the WebSocket.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSED: &str = "the server closed the connection";

/// A link that an agent has accepted.
pub(super) struct Linked {
    pub(super) link: Link,
    /// The id of the stream.
    pub(super) id: Uuid,
    /// The id of the space. A server names it only for a new stream.
    pub(super) space_id: Option<String>,
}

/// Opens a link through any server. Returns it, or else the reason for its refusal.
pub(super) async fn open(
    client: &Client,
    target: &Target,
    query: &[(&str, &str)],
    history: &Arc<History>,
) -> Result<Result<Linked, String>, Failure> {
    let (socket, headers) =
        websocket::open_with_headers(client, target, query, Liveness::Silent).await?;
    let (sink, messages) = socket.split();
    let history = Arc::clone(history);
    let mut reader = StreamReader::new(messages.filter_map(move |message| {
        ready(match message {
            Ok(Message::Binary(data)) => Some(Ok(data)),
            Ok(Message::Text(why)) => {
                history.note_space_end(why.as_str());
                None
            }
            Ok(Message::Close(_)) => Some(Err(io::Error::other(CLOSED))),
            Ok(_) => None,
            Err(error) => Some(Err(io::Error::other(cause(&error)))),
        })
    }));
    let reply = wire::read_frame::<_, Reply>(&mut reader, MAX_AGENT_FRAME);
    let reply = timeout(REPLY_TIMEOUT, reply).await;
    let why = match reply {
        Ok(Ok(Some(Reply::Attached(id)))) => {
            let link = Link::new(reader, ByteWriter::new(sink, Message::Close(None)));
            return Ok(Ok(Linked { link, id, space_id: client.keep_receipt(&headers) }));
        }
        Ok(Ok(Some(Reply::Refused(why) | Reply::Failed(why)))) => return Ok(Err(why)),
        Ok(Ok(None)) => CLOSED.to_owned(),
        Ok(Err(error)) => cause(&error),
        Err(_) => "the server does not respond".to_owned(),
    };
    Err(Failure::unreachable(format!("the connection to {} was lost: {why}", client.address())))
}
