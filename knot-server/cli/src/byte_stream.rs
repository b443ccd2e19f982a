//! A stream of bytes to a port or to the SFTP server of a space, whichever its [`Carrier`].

use std::future::ready;
use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt as _;
use knot_api::ports::END;
use knot_api::routes::Entry;
use knot_protocol::agent::{Answer, Open, Refusal};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_util::io::StreamReader;

use crate::carrier::Carrier;
use crate::client::cause;
use crate::failure::Failure;
use crate::lasting::{Lasting, Opened};
use crate::websocket::{ByteWriter, WebSocket};

/// A connection whose directions end separately. Dropping it closes it.
pub(crate) struct ByteStream {
    pub(crate) reader: Box<dyn AsyncRead + Unpin>,
    /// It needs a flush after each write.
    pub(crate) writer: Box<dyn AsyncWrite + Unpin>,
    pub(crate) carrier: Carrier,
}

impl ByteStream {
    /// Opens a lasting stream, and waits until the agent is ready.
    pub(crate) async fn lasting(
        lasting: &Lasting,
        entry: Entry<1>,
        space: &str,
        query: &[(&str, &str)],
        open: Open,
    ) -> Result<Self, Failure> {
        let Opened { stream, mut reader, writer, history } =
            lasting.open(entry, space, query, open).await?;
        let carrier = Carrier::Lasting(stream, history);
        let answer = wire::read_frame::<_, Answer>(&mut reader, MAX_AGENT_FRAME).await;
        match answer {
            Ok(Some(Answer::Ready)) => {
                Ok(Self { reader: Box::new(reader), writer: Box::new(writer), carrier })
            }
            Ok(Some(Answer::Refused { refusal, why })) => Err(refused(refusal, &why)),
            _ => {
                let why = carrier.reason();
                let why = why.as_deref().unwrap_or("the agent closed the stream");
                Err(Failure::unreachable(format!("lost the connection to the space: {why}")))
            }
        }
    }

    /// Uses a WebSocket on which the text [`END`] ends a direction.
    pub(crate) fn plain(socket: WebSocket) -> Self {
        let reason = Arc::new(OnceLock::<String>::new());
        let carrier = Carrier::Plain(socket.get_ref().watchdog().clone(), Arc::clone(&reason));
        let (sink, messages) = socket.split();
        let messages = messages.take_while(|message| ready(!message.as_ref().is_ok_and(is_end)));
        let reader = StreamReader::new(messages.filter_map(move |message| {
            ready(match message {
                Ok(Message::Binary(data)) => Some(Ok(data)),
                Ok(Message::Close(Some(frame))) => {
                    let reason = reason.get_or_init(|| frame.reason.to_string());
                    Some(Err(io::Error::other(reason.clone())))
                }
                Ok(_) => None,
                Err(error) => Some(Err(io::Error::other(format!(
                    "the connection to the server was lost: {}",
                    cause(&error)
                )))),
            })
        }));
        let writer = ByteWriter::new(sink, Message::text(END));
        Self { reader: Box::new(reader), writer: Box::new(writer), carrier }
    }
}

/// Returns whether a message ends the server's direction without an error.
fn is_end(message: &Message) -> bool {
    match message {
        Message::Text(text) => text.as_str() == END,
        Message::Close(frame) => frame.as_ref().is_none_or(|frame| frame.code == CloseCode::Normal),
        _ => false,
    }
}

/// Returns the failure that a server gives for this refusal if it opens the session itself.
fn refused(refusal: Refusal, why: &str) -> Failure {
    let (status, code, title) = match refusal {
        Refusal::NotListening => (502, "not_listening", "Nothing listens on the port"),
        Refusal::TooMany => (503, "busy", "The server is busy"),
        Refusal::NotFound | Refusal::Failed => (502, "upstream_failed", "No valid response"),
    };
    Failure::with_status(status, code, title, why)
}
