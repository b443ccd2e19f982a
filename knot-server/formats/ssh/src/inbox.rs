//! Data that a client has sent on one channel and that no task has read yet.
//!
//! The library reopens a channel's window as soon as data arrives, whether or not it was read. Its
//! loop serves all channels of a connection, so it must not wait for a slow one. But the library
//! does ask how large the next window should be, for the connection as a whole. So while any inbox
//! is full, windows reopen by only [`TRICKLE`] bytes. The client is then as good as stopped, and
//! asks again after each such step. Once there is room, the next request reopens the window fully.
//! Meanwhile, other channels work as before, unless they send a lot of data: then they slow down
//! too.
//!
//! An unbounded queue would use unlimited memory, and a bounded one would block all sessions. A
//! full inbox still gets 400 bytes a second and holds 16 MiB, so its channel is closed after half a
//! day. Spilling to disk would only move the limit, and a patched `russh` would have to be
//! maintained.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// An inbox with this many bytes is full.
const HIGH_WATER_MARK: usize = 4 << 20;
/// A full inbox has room again when it is down to this many bytes.
const LOW_WATER_MARK: usize = 1 << 20;
/// Maximum number of bytes in an inbox. Only clients that ignore the window, or that send small
/// pieces for hours, reach it.
const MAX_BYTES: usize = 16 << 20;
/// Number of bytes by which a window reopens while an inbox is full. Must be at least 2: the
/// library halves the value and asks again only if the window is smaller than that, so a smaller
/// value would never reopen it.
pub(super) const TRICKLE: u32 = 2;
/// How long a connection pauses for each packet to a full inbox, so that small packets cost no CPU.
pub(super) const FULL_DELAY: Duration = Duration::from_millis(5);

/// The inbox of one channel.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    full: bool,
    ended: bool,
}

/// The inbox accepts no more data.
#[derive(Debug)]
pub(super) struct Overflow;

impl Inbox {
    /// Appends data.
    pub(super) fn push(&self, data: &[u8]) -> Result<(), Overflow> {
        self.with(|queue| {
            if queue.bytes + data.len() > MAX_BYTES {
                return Err(Overflow);
            }
            queue.bytes += data.len();
            queue.full |= queue.bytes >= HIGH_WATER_MARK;
            match queue.chunks.back_mut() {
                // Small pieces are joined, because each chunk has an overhead.
                Some(last) if last.len() + data.len() <= 4_096 && data.len() < 512 => {
                    *last = [last, data].concat().into();
                }
                _ => queue.chunks.push_back(Bytes::copy_from_slice(data)),
            }
            Ok(())
        })?;
        self.changed.notify_one();
        Ok(())
    }

    /// Marks the end of the data.
    pub(super) fn end(&self) {
        self.with(|queue| queue.ended = true);
        self.changed.notify_one();
    }

    /// Whether the inbox has reached [`HIGH_WATER_MARK`] and has not yet been emptied to
    /// [`LOW_WATER_MARK`].
    pub(super) fn is_full(&self) -> bool {
        self.with(|queue| queue.full)
    }

    /// Returns the next data, or `None` at the end. Only one task may call this. It is safe to drop
    /// the future and call again.
    pub(super) async fn next(&self) -> Option<Bytes> {
        loop {
            let changed = self.changed.notified();
            let result = self.with(|queue| {
                let chunk = queue.chunks.pop_front();
                if let Some(chunk) = &chunk {
                    queue.bytes -= chunk.len();
                    queue.full &= queue.bytes > LOW_WATER_MARK;
                }
                chunk.map(Some).or(queue.ended.then_some(None))
            });
            if let Some(result) = result {
                return result;
            }
            changed.await;
        }
    }

    fn with<T>(&self, access: impl FnOnce(&mut Queue) -> T) -> T {
        access(&mut self.queue.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_inbox_is_full_until_most_of_it_is_read() {
        let inbox = Inbox::default();
        let packet = vec![7; 32 << 10];
        let mut sent = 0;
        while !inbox.is_full() {
            inbox.push(&packet).unwrap();
            sent += packet.len();
        }
        assert_eq!(sent, HIGH_WATER_MARK);
        for _ in 0..1_000 {
            inbox.push(b"ab").unwrap();
            sent += 2;
        }
        inbox.end();
        let mut read = 0;
        while let Some(chunk) = inbox.next().await {
            read += chunk.len();
            assert_eq!(inbox.is_full(), sent - read > LOW_WATER_MARK);
        }
        assert_eq!(read, sent);
        while inbox.push(&packet).is_ok() {
            read += packet.len();
        }
        assert!(read - sent <= MAX_BYTES);
    }
}
