//! The link from a home to its keepers, which a test can slow down.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::AsyncWrite,
    sync::{OwnedRwLockWriteGuard, RwLock},
    time::{Instant, Sleep, sleep_until},
};

/// A stream sends at most this many bytes before the others have their turn, as with QUIC.
const PACKET: usize = 1_200;

/// A link, whose clones share its speed.
#[derive(Clone, Default)]
pub(crate) struct Link {
    limit: Arc<Mutex<Option<Limit>>>,
    gate: Arc<RwLock<()>>,
}

struct Limit {
    /// Bytes per second.
    rate: u32,
    /// When the packets so far have been sent.
    free: Instant,
}

/// The sending half of a stream on a link.
pub(crate) struct Carried<W> {
    inner: W,
    link: Link,
    /// Ends when the stream's last packet has been sent.
    sending: Option<Pin<Box<Sleep>>>,
}

impl Link {
    /// Sets the bytes per second, also for the streams that are open.
    pub(crate) fn limit(&self, rate: Option<u32>) {
        *self.limit.lock() = rate.map(|rate| Limit { rate, free: Instant::now() });
    }

    /// Lets new streams wait until the result is dropped.
    pub(crate) async fn hold(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.gate).write_owned().await
    }

    /// Waits while a test holds the link.
    pub(crate) async fn wait_for_release(&self) {
        drop(self.gate.read().await);
    }

    pub(crate) fn carry<W>(&self, inner: W) -> Carried<W> {
        Carried { inner, link: self.clone(), sending: None }
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Carried<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { inner, link, sending } = self.get_mut();
        if let Some(last) = sending {
            ready!(last.as_mut().poll(context));
        }
        *sending = None;
        let mut limit = link.limit.lock();
        let Some(Limit { rate, free }) = limit.as_mut() else {
            return Pin::new(inner).poll_write(context, data);
        };
        let count = ready!(Pin::new(inner).poll_write(context, &data[..data.len().min(PACKET)]))?;
        let time = Duration::from_secs(count as u64) / *rate;
        *free = Instant::now().max(*free) + time;
        *sending = Some(Box::pin(sleep_until(*free)));
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(context)
    }
}
