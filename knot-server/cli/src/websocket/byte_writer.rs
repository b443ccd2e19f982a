//! Writes bytes to a WebSocket, as binary messages.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::SinkExt as _;
use futures_util::stream::SplitSink;
use tokio::io::AsyncWrite;
use tokio_tungstenite::tungstenite::Message;

use super::WebSocket;

/// Maximum size of a message, in bytes. Servers accept 1 MiB.
const MAX_MESSAGE_LEN: usize = 256 * 1024;

/// The sending half of a WebSocket. It buffers what is written until it is flushed.
pub(crate) struct ByteWriter {
    sink: SplitSink<WebSocket, Message>,
    /// The message that a shutdown sends.
    last: Option<Message>,
}

impl ByteWriter {
    pub(crate) fn new(sink: SplitSink<WebSocket, Message>, last: Message) -> Self {
        Self { sink, last: Some(last) }
    }
}

impl AsyncWrite for ByteWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.sink.poll_ready_unpin(context)).map_err(io::Error::other)?;
        let bytes = bytes.get(..MAX_MESSAGE_LEN).unwrap_or(bytes);
        let message = Message::Binary(Bytes::copy_from_slice(bytes));
        self.sink.start_send_unpin(message).map_err(io::Error::other)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sink.poll_flush_unpin(context).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.sink.poll_ready_unpin(context)).map_err(io::Error::other)?;
        if let Some(last) = self.last.take() {
            self.sink.start_send_unpin(last).map_err(io::Error::other)?;
        }
        self.poll_flush(context)
    }
}
