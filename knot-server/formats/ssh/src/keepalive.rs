//! Notices that a client is gone.
//!
//! The library's own keepalive begins before the sign-in. There it ends the connection of a user who reads a
//! fingerprint, and OpenSSH treats it as an error. The library cannot start it later. So this asks the client to cancel
//! a forward, which clients must refuse (RFC 4254, sections 4 and 7.1). The refusal is a sign of life.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use russh::server::Handle;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{sleep, timeout},
};

/// A client gets a request after each such interval without a sign of life.
const INTERVAL: Duration = Duration::from_secs(10);
/// After this many of them, it is gone.
const MAX_SILENT_INTERVALS: u32 = 6;

/// Whether a client has given a sign of life since the last check. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Pulse(Arc<AtomicBool>);

impl Pulse {
    /// Returns a stream that reports the signs of life on `stream`.
    pub(super) fn watch<S>(&self, stream: S) -> Watched<S> {
        Watched { stream, pulse: self.clone(), is_blocked: false }
    }

    /// Waits until the client has been silent for too long.
    pub(super) async fn stopped(self, handle: Handle) {
        let mut silent = 0;
        while silent < MAX_SILENT_INTERVALS {
            let ask = async {
                if silent > 0 {
                    timeout(INTERVAL, handle.cancel_forward_tcpip(String::new(), 0)).await.ok();
                }
            };
            tokio::join!(ask, sleep(INTERVAL));
            silent = if self.0.swap(false, Relaxed) { 0 } else { silent + 1 };
        }
    }

    fn beat(&self) {
        self.0.store(true, Relaxed);
    }
}

/// A stream to a client. The client is alive if it sends data, or makes room for more: the library reads nothing
/// while a write is blocked.
pub(super) struct Watched<S> {
    stream: S,
    pulse: Pulse,
    is_blocked: bool,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            self.pulse.beat();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if self.is_blocked && written.is_ready() {
            self.pulse.beat();
        }
        self.is_blocked = written.is_pending();
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
