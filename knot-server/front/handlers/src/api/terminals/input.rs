//! Buffers a viewer's input until the agent acknowledges it, so that a broken connection to the agent loses none.

use std::collections::VecDeque;

use bytes::Bytes;
use knot_core::agent::{MAX_CHUNK, TerminalSize};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Maximum number of unacknowledged bytes. A client that sends more is disconnected, not slowed down. If the server
/// stopped reading instead, it would miss the client's acknowledgements of output, and without those no
/// acknowledgements of input would arrive.
const MAX_UNACKED: usize = 256 << 10;

/// A viewer's unacknowledged input, and the size of its window.
#[derive(Debug)]
pub(super) struct Input {
    inner: Mutex<Inner>,
    /// Notified when there is more to send.
    more: Notify,
}

#[derive(Debug)]
struct Inner {
    /// The offset of the first unacknowledged byte.
    first: u64,
    unacked: VecDeque<Bytes>,
    length: usize,
    size: TerminalSize,
    /// Whether the agent does not know the current size yet.
    resized: bool,
}

/// The client has sent more input than the buffer holds. Nothing was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too much input: at most {MAX_UNACKED} bytes may be unacknowledged")]
pub(super) struct BufferFull;

/// A message for the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AgentMessage {
    /// Input, and the offset of its first byte.
    Bytes(u64, Bytes),
    /// The window's new size.
    Size(TerminalSize),
}

impl Input {
    /// Creates the buffer of a viewer whose first `first` bytes are already acknowledged.
    pub(super) fn new(first: u64, size: TerminalSize) -> Self {
        let inner = Inner { first, unacked: VecDeque::new(), length: 0, size, resized: false };
        Self { inner: inner.into(), more: Notify::new() }
    }

    /// Returns the number of acknowledged bytes and the window's size, with which to attach again.
    pub(super) fn state(&self) -> (u64, TerminalSize) {
        let mut inner = self.inner();
        inner.resized = false;
        (inner.first, inner.size)
    }

    /// Adds input, unless the buffer is full.
    pub(super) fn push(&self, bytes: Bytes) -> Result<(), BufferFull> {
        let mut inner = self.inner();
        if inner.length >= MAX_UNACKED {
            return Err(BufferFull);
        }
        inner.length += bytes.len();
        inner.unacked.push_back(bytes);
        drop(inner);
        self.more.notify_one();
        Ok(())
    }

    /// Sets the window's size.
    pub(super) fn resize(&self, size: TerminalSize) {
        let mut inner = self.inner();
        inner.size = size;
        inner.resized = true;
        drop(inner);
        self.more.notify_one();
    }

    /// Continues after the `acked` bytes that the agent reports when a connection first attaches, as the client does.
    pub(super) fn begin_at(&self, acked: u64) {
        self.acknowledge(acked);
        let mut inner = self.inner();
        inner.first = inner.first.max(acked);
    }

    /// Removes input that the agent has acknowledged. `acked` counts from the viewer's first byte.
    ///
    /// The agent is ahead of this buffer if the client has moved to another server. Bytes that still arrive here
    /// must keep their offsets, or the shell would receive them twice.
    pub(super) fn acknowledge(&self, acked: u64) {
        let mut inner = self.inner();
        while inner.first < acked
            && let Some(mut bytes) = inner.unacked.pop_front()
        {
            let done = usize::try_from(acked - inner.first).unwrap_or(usize::MAX).min(bytes.len());
            let rest = bytes.split_off(done);
            inner.first += done as u64;
            inner.length -= done;
            if !rest.is_empty() {
                inner.unacked.push_front(rest);
            }
        }
    }

    /// Waits for the next message to an agent that has been sent all bytes before `at`.
    pub(super) async fn next(&self, at: u64) -> AgentMessage {
        loop {
            let more = self.more.notified();
            if let Some(next) = self.inner().next(at) {
                return next;
            }
            more.await;
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn next(&mut self, at: u64) -> Option<AgentMessage> {
        if std::mem::take(&mut self.resized) {
            return Some(AgentMessage::Size(self.size));
        }
        let mut first = self.first;
        for bytes in &self.unacked {
            let end = first + bytes.len() as u64;
            if end > at {
                let start = usize::try_from(at.saturating_sub(first)).unwrap_or(usize::MAX);
                let rest = bytes.slice(start.min(bytes.len())..);
                let piece = rest.slice(..rest.len().min(MAX_CHUNK));
                return Some(AgentMessage::Bytes(first.max(at), piece));
            }
            first = end;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };

    #[tokio::test]
    async fn unacknowledged_input_is_sent_again() {
        let input = Input::new(10, SIZE);
        input.push(Bytes::from_static(b"abc")).unwrap();
        input.push(Bytes::from_static(b"def")).unwrap();
        assert_eq!(input.next(10).await, AgentMessage::Bytes(10, Bytes::from_static(b"abc")));
        assert_eq!(input.next(13).await, AgentMessage::Bytes(13, Bytes::from_static(b"def")));
        input.acknowledge(14);
        assert_eq!(input.state(), (14, SIZE));
        assert_eq!(input.next(14).await, AgentMessage::Bytes(14, Bytes::from_static(b"ef")));
        let other = TerminalSize { columns: 1, rows: 1 };
        input.resize(other);
        assert_eq!(input.next(16).await, AgentMessage::Size(other));
        input.acknowledge(16);
        assert_eq!(input.state(), (16, other));
    }

    #[test]
    fn late_input_on_an_abandoned_connection_is_not_sent_twice() {
        let input = Input::new(0, SIZE);
        input.begin_at(10);
        input.acknowledge(13);
        input.push(Bytes::from_static(b"abcd")).unwrap();
        assert_eq!(input.inner().next(13), Some(AgentMessage::Bytes(13, Bytes::from_static(b"d"))));
    }

    #[test]
    fn input_beyond_the_limit_is_rejected() {
        let input = Input::new(0, SIZE);
        input.push(vec![0; MAX_UNACKED].into()).unwrap();
        assert_eq!(input.push(Bytes::from_static(b"x")), Err(BufferFull));
        input.acknowledge(1);
        input.push(Bytes::from_static(b"x")).unwrap();
        assert_eq!(input.inner().length, MAX_UNACKED);
    }
}
