//! A byte stream that records its activity, and fails once it must make way for another.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::Activity;

/// The stream, and what to hold until it is dropped, such as a seat.
pub struct Watched<S, H = ()> {
    stream: S,
    activity: Arc<Activity>,
    displaced: Pin<Box<WaitForCancellationFutureOwned>>,
    _held: H,
}

impl<S, H> Watched<S, H> {
    /// Wraps a stream, whose reads and writes then count as progress of `activity`.
    pub fn new(stream: S, activity: Arc<Activity>, held: H) -> Self {
        let displaced = Box::pin(activity.displaced.clone().cancelled_owned());
        Self { stream, activity, displaced, _held: held }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.displaced.as_mut().poll(context) {
            Poll::Pending => Ok(()),
            Poll::Ready(()) => {
                let why = "closed to make room for another connection: it was idle";
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, why))
            }
        }
    }
}

impl<S: AsyncRead + Unpin, H: Unpin> AsyncRead for Watched<S, H> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        self.activity.record();
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin, H: Unpin> AsyncWrite for Watched<S, H> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.activity.record();
        Poll::Ready(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices));
        self.activity.record();
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn a_stream_that_must_make_way_fails() {
        let (stream, mut client) = duplex(16);
        let activity = Activity::start();
        let mut watched = Watched::new(stream, Arc::clone(&activity), ());
        client.write_u8(7).await.unwrap();
        assert_eq!(watched.read_u8().await.unwrap(), 7);
        let (read, ()) = tokio::join!(watched.read_u8(), async { activity.displaced.cancel() });
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
