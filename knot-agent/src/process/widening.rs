//! Pipes that get a larger buffer once they carry a transfer.
//!
//! The agent then moves more bytes each time it wakes up, and so does each server on the route.

use std::{
    io,
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Semaphore, SemaphorePermit},
};

/// After this many bytes, a pipe counts as carrying a transfer.
const TRANSFER_SIZE: usize = 8 << 20;
/// The size of a wide pipe, in bytes: the most that Linux allows by default.
const WIDE_SIZE: usize = 1 << 20;
/// Limits the number of wide pipes. Once all pipes of a user have 64 MiB, Linux makes new ones tiny.
static WIDE_PIPES: Semaphore = Semaphore::const_new(2);

/// One end of a pipe.
pub(super) struct Widening<P> {
    pipe: P,
    carried: usize,
    permit: Option<SemaphorePermit<'static>>,
}

impl<P: AsFd> Widening<P> {
    pub(super) fn new(pipe: P) -> Self {
        Self { pipe, carried: 0, permit: None }
    }

    fn count(&mut self, bytes: usize) {
        self.carried = self.carried.saturating_add(bytes);
        if self.carried >= TRANSFER_SIZE
            && self.permit.is_none()
            && let Ok(permit) = WIDE_PIPES.try_acquire()
        {
            self.permit = Some(permit);
            // If the system refuses, the transfer is only slower.
            rustix::pipe::fcntl_setpipe_size(&self.pipe, WIDE_SIZE).ok();
        }
    }
}

impl<P: AsFd + AsyncRead + Unpin> AsyncRead for Widening<P> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.pipe).poll_read(context, buffer))?;
        self.count(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<P: AsFd + AsyncWrite + Unpin> AsyncWrite for Widening<P> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.pipe).poll_write(context, bytes))?;
        self.count(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::unix::pipe,
    };

    use super::*;

    /// Sends bytes through a new pipe. Returns its two ends, and whether it has become wide.
    async fn carry(size: usize) -> (impl Sized, bool) {
        let (sender, receiver) = pipe::pipe().unwrap();
        fcntl_setpipe_size(&sender, 64 << 10).unwrap();
        let (mut sender, mut receiver) = (Widening::new(sender), Widening::new(receiver));
        let (sent, mut received) = (b"1234567".repeat(size.div_ceil(7)), vec![0; size]);
        tokio::try_join!(sender.write_all(&sent), receiver.read_exact(&mut received)).unwrap();
        assert!(sent.starts_with(&received));
        let is_wide = fcntl_getpipe_size(&sender.pipe).unwrap() == WIDE_SIZE;
        ((sender, receiver), is_wide)
    }

    #[tokio::test]
    async fn only_a_few_transfers_at_a_time_get_wide_pipes() {
        assert!(!carry(TRANSFER_SIZE / 2).await.1);
        let (ends, is_wide) = carry(TRANSFER_SIZE).await;
        assert!(is_wide);
        assert!(!carry(TRANSFER_SIZE).await.1);
        drop(ends);
        assert!(carry(TRANSFER_SIZE).await.1);
    }
}
