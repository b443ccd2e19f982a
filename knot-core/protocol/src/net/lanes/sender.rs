//! The half of a stream that writes.

use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf as _, Bytes};
use quinn::{SendStream, StoppedError, VarInt};
use tokio::io::AsyncWrite;

use super::{Share, Shared};

/// The longest write that goes before the data of other streams, in bytes.
const MAX_URGENT_LEN: usize = 1 << 10;

/// Lets short writes, such as keystrokes and their echoes, pass the bulk data of other streams.
#[derive(Debug, Default)]
pub struct Urgency(bool);

impl Urgency {
    /// Sets the priority of a stream for a write of this length.
    pub fn adapt(&mut self, stream: &SendStream, length: usize) {
        let is_urgent = length <= MAX_URGENT_LEN;
        if std::mem::replace(&mut self.0, is_urgent) != is_urgent {
            // The write reports a closed stream.
            stream.set_priority(is_urgent.into()).ok();
        }
    }
}

/// The half of a stream that writes. Dropping it finishes the stream.
#[derive(Debug)]
pub struct Sender(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Sending {
    /// The current bundle; empty after the [`Sender`] was dropped.
    pub(super) lanes: Vec<SendStream>,
    /// Number of switches so far.
    bundle: u64,
    /// The part of the bundle's header that is not written yet.
    header: Bytes,
    /// Number of bytes written, before the bundle and on it.
    pub(super) written: (u64, u64),
    is_finished: bool,
    urgency: Urgency,
    /// The task whose write is blocked.
    blocked: Option<Waker>,
    share: Share,
}

impl Sending {
    pub(super) fn new(stream: SendStream) -> Self {
        Self {
            lanes: vec![stream],
            bundle: 0,
            header: Bytes::new(),
            written: (0, 0),
            is_finished: false,
            urgency: Urgency::default(),
            blocked: None,
            share: None,
        }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Finishes the current lanes, and continues on these.
    pub(super) fn switch(&mut self, lanes: Vec<SendStream>, share: Share) {
        if self.is_finished {
            return;
        }
        let offset = self.written.0 + self.written.1;
        (self.lanes, self.share, self.urgency) = (lanes, share, Urgency::default());
        (self.written, self.header) = ((offset, 0), Bytes::copy_from_slice(&offset.to_be_bytes()));
        self.bundle += 1;
        self.blocked.take().into_iter().for_each(Waker::wake);
    }

    /// Calls `write` with the lane that has its turn, and the number of bytes that it may take of `length`.
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        length: usize,
        write: impl FnOnce(&mut Context<'_>, &mut SendStream, usize) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.blocked = Some(context.waker().clone());
        while !self.header.is_empty() {
            let first = self.lanes.first_mut().ok_or(io::ErrorKind::NotConnected)?;
            let count = ready!(Pin::new(first).poll_write(context, &self.header))?;
            self.header.advance(count);
        }
        let (turn, room) = super::turn(self.written.1, self.lanes.len());
        let is_single = self.lanes.len() == 1;
        let lane = self.lanes.get_mut(turn).ok_or(io::ErrorKind::NotConnected)?;
        if is_single {
            self.urgency.adapt(lane, length);
        }
        let count = ready!(write(context, lane, length.min(room)))?;
        (self.written.1, self.blocked) = (self.written.1 + count as u64, None);
        Poll::Ready(Ok(count))
    }
}

impl Sender {
    /// Writes all chunks. A single lane takes them without a copy.
    ///
    /// # Errors
    /// The other end has stopped the stream, or the connection is lost.
    pub async fn write_all_chunks(&mut self, mut chunks: &mut [Bytes]) -> io::Result<()> {
        while let Some(first) = chunks.iter().position(|chunk| !chunk.is_empty()) {
            chunks = chunks.get_mut(first..).unwrap_or_default();
            let length = chunks.iter().map(Bytes::len).sum();
            let write = |context: &mut Context<'_>| {
                self.0.sending.lock().poll_write(context, length, |context, lane, room| {
                    if room == length {
                        let written = ready!(pin!(lane.write_chunks(chunks)).poll(context))?;
                        return Poll::Ready(Ok(written.bytes));
                    }
                    let Some(chunk) = chunks.first_mut() else { return Poll::Ready(Ok(0)) };
                    let part = &mut [chunk.slice(..room.min(chunk.len()))];
                    let written = ready!(pin!(lane.write_chunks(part)).poll(context))?;
                    chunk.advance(written.bytes);
                    Poll::Ready(Ok(written.bytes))
                })
            };
            let count = std::future::poll_fn(write).await?;
            self.0.count(count);
        }
        Ok(())
    }

    /// Ends the stream after the data that was written.
    ///
    /// # Errors
    /// It has already ended.
    pub fn finish(&mut self) -> io::Result<()> {
        let mut sending = self.0.sending.lock();
        sending.is_finished = true;
        Ok(sending.lanes.iter_mut().try_for_each(SendStream::finish)?)
    }

    /// Completes with a code when the other end stops reading, and with `None` when it has all data of a finished stream.
    pub fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        let shared = Arc::clone(&self.0);
        let current = |shared: &Shared| {
            let sending = shared.sending.lock();
            (sending.bundle, Vec::from_iter(sending.lanes.iter().map(SendStream::stopped)))
        };
        let (mut bundle, mut lanes) = current(&shared);
        async move {
            loop {
                let switched = shared.switched.notified();
                let is_current = || shared.sending.lock().bundle == bundle;
                let stopped = async {
                    for lane in lanes {
                        if let Some(code) = lane.await? {
                            return Ok(Some(code));
                        }
                    }
                    Ok(None)
                };
                // A finished sender does not switch.
                let superseded = async {
                    if is_current() {
                        switched.await;
                    }
                    if is_current() {
                        std::future::pending::<()>().await;
                    }
                };
                tokio::select! {
                    stopped = stopped => if is_current() {
                        return stopped;
                    },
                    () = superseded => {}
                }
                (bundle, lanes) = current(&shared);
            }
        }
    }
}

impl AsyncWrite for Sender {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let write = |context: &mut Context<'_>, lane: &mut SendStream, room| {
            AsyncWrite::poll_write(Pin::new(lane), context, data.get(..room).unwrap_or(data))
        };
        let count = ready!(self.0.sending.lock().poll_write(context, data.len(), write))?;
        self.0.count(count);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.get_mut().finish())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let sending = &mut *self.0.sending.lock();
        (sending.is_finished, sending.blocked, sending.share) = (true, None, None);
        sending.lanes.clear();
    }
}
