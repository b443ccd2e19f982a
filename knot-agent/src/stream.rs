//! The halves of a session's stream. A *plain* one ends with its connection, and a *lasting* one does not.
//! In a service, the stream is stdin and stdout.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use knot_lasting::{Reader, Stream, Writer};
use knot_protocol::net::lanes::{self, Streams};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf};
use tokio_util::{either::Either, sync::CancellationToken};

/// The half that writes. Dropping it ends its direction.
#[derive(Debug)]
pub(crate) enum Sender {
    Plain(lanes::Sender),
    Lasting(Writer),
    /// The token is cancelled when the other end has left.
    Stdout(DuplexStream, CancellationToken),
}

/// The half that reads.
#[derive(Debug)]
pub(crate) enum Receiver {
    Plain(lanes::Receiver),
    Lasting(Reader),
    Stdin(DuplexStream),
}

/// Returns the halves of a plain stream.
pub(crate) fn plain(streams: Streams) -> (Sender, Receiver) {
    let (send, receive) = lanes::wrap(streams);
    (Sender::Plain(send), Receiver::Plain(receive))
}

impl Sender {
    /// Returns the stream, if it is a lasting one.
    pub(crate) fn lasting(&self) -> Option<&Stream> {
        match self {
            Self::Plain(_) | Self::Stdout(..) => None,
            Self::Lasting(writer) => Some(writer.stream()),
        }
    }

    /// Writes the parts of one frame. On a lasting stream they are one piece, so that each server can read it.
    pub(crate) async fn write_frame_parts(&mut self, parts: &mut [Bytes]) -> io::Result<()> {
        match self {
            Self::Plain(send) => send.write_all_chunks(parts).await,
            Self::Lasting(writer) => writer.write_all(&parts.concat()).await,
            Self::Stdout(output, _) => output.write_all(&parts.concat()).await,
        }
    }

    /// Ends the direction after the data that was written.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(send) => send.finish()?,
            Self::Lasting(writer) => writer.finish(),
            Self::Stdout(..) => {}
        }
        Ok(())
    }

    /// Completes once this half has nothing more to do. Returns whether that is because the other end no longer reads.
    pub(crate) fn stopped(&self) -> impl Future<Output = bool> + Send + use<> {
        match self {
            Self::Plain(send) => {
                let stopped = send.stopped();
                // The receiver reports a lost connection.
                Either::Left(async move { matches!(stopped.await, Ok(Some(_))) })
            }
            Self::Lasting(writer) => {
                let delivered = writer.delivered();
                Either::Right(Either::Left(async move { !delivered.await }))
            }
            Self::Stdout(_, gone) => {
                let gone = gone.clone();
                Either::Right(Either::Right(async move {
                    gone.cancelled().await;
                    true
                }))
            }
        }
    }

    fn half(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self.get_mut() {
            Self::Plain(send) => Pin::new(send),
            Self::Lasting(writer) => Pin::new(writer),
            Self::Stdout(output, _) => Pin::new(output),
        }
    }
}

impl AsyncWrite for Sender {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.half().poll_write(context, data)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half().poll_shutdown(context)
    }
}

impl AsyncRead for Receiver {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(receive) => Pin::new(receive).poll_read(context, to),
            Self::Lasting(reader) => Pin::new(reader).poll_read(context, to),
            Self::Stdin(input) => Pin::new(input).poll_read(context, to),
        }
    }
}
