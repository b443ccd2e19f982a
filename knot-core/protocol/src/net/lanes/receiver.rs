//! The half of a stream that reads.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use quinn::RecvStream;
use tokio::io::{AsyncRead, ReadBuf};

use super::{Share, Shared};

/// Length of a bundle's header, in bytes.
const HEADER_LEN: usize = 8;

/// The half of a stream that reads. Dropping it stops the stream.
#[derive(Debug)]
pub struct Receiver(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Receiving {
    /// The bundles that have not been read to their end.
    bundles: VecDeque<Bundle>,
    next: Next,
    /// Number of bytes read so far.
    offset: u64,
    /// The task that waits for data.
    waiting: Option<Waker>,
}

/// The part of the stream after the last bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The end of the stream.
    End,
    /// Perhaps a bundle on which the two ends are agreeing.
    Undecided,
    /// Perhaps a bundle that was lost.
    Unknown,
    /// Nothing, because the reader has seen the end, or is gone.
    Nothing,
}

#[derive(Debug)]
struct Bundle {
    lanes: Vec<RecvStream>,
    /// The offset in the stream where it begins, and how many bytes of that number were read.
    header: ([u8; HEADER_LEN], usize),
    position: u64,
    has_ended: bool,
    _share: Share,
}

impl Receiving {
    pub(super) fn new(stream: RecvStream) -> Self {
        let first =
            Bundle { header: ([0; HEADER_LEN], HEADER_LEN), ..Bundle::new(vec![stream], None) };
        Self { bundles: [first].into(), next: Next::End, offset: 0, waiting: None }
    }

    pub(super) fn bundles(&self) -> usize {
        self.bundles.len()
    }

    /// Returns whether the reader has read all that has arrived.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.next == Next::Nothing
    }

    /// From now on, the end of the last bundle may not be that of the stream.
    pub(super) fn expect_bundle(&mut self) {
        self.set_next(Next::Undecided);
    }

    pub(super) fn expect_none(&mut self) {
        self.set_next(Next::End);
    }

    /// Notes that the other end may have switched to a bundle that this one lacks.
    pub(super) fn lose_bundle(&mut self) {
        self.set_next(Next::Unknown);
    }

    pub(super) fn append(&mut self, lanes: Vec<RecvStream>, share: Share) {
        if !self.has_ended() {
            self.bundles.push_back(Bundle::new(lanes, share));
            self.expect_none();
        }
    }

    fn set_next(&mut self, next: Next) {
        if !self.has_ended() {
            self.next = next;
            self.waiting.iter().for_each(Waker::wake_by_ref);
        }
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.waiting = Some(context.waker().clone());
        while let Some(bundle) = self.bundles.front_mut() {
            let count = ready!(bundle.poll_read(context, self.offset, to))?;
            if count > 0 {
                (self.offset, self.waiting) = (self.offset + count as u64, None);
                return Poll::Ready(Ok(count));
            }
            self.bundles.pop_front();
        }
        match self.next {
            Next::Undecided => Poll::Pending,
            Next::Unknown => Poll::Ready(Err(interrupted())),
            Next::End | Next::Nothing => {
                self.next = Next::Nothing;
                Poll::Ready(Ok(0))
            }
        }
    }
}

impl Bundle {
    fn new(lanes: Vec<RecvStream>, share: Share) -> Self {
        Self { lanes, header: ([0; HEADER_LEN], 0), position: 0, has_ended: false, _share: share }
    }

    /// Reads the bytes at this offset of the stream. Returns their number, which is 0 at the end of the bundle.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        offset: u64,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        while !self.has_ended {
            let (turn, room) = super::turn(self.position, self.lanes.len());
            let Some(lane) = self.lanes.get_mut(turn) else { break };
            let (header, known) = &mut self.header;
            if let Some(rest @ [_, ..]) = header.get_mut(*known..) {
                let count = ready!(lane.poll_read(context, rest))?;
                (*known, self.has_ended) = (*known + count, count == 0);
                continue;
            }
            // A relay that loses one side finishes the other, so an earlier bundle may have been cut short.
            if u64::from_be_bytes(*header).checked_add(self.position) != Some(offset) {
                return Poll::Ready(Err(interrupted()));
            }
            let before = to.filled().len();
            if room >= to.remaining() {
                ready!(lane.poll_read_buf(context, to))?;
            } else {
                let count = ready!(lane.poll_read(context, to.initialize_unfilled_to(room)))?;
                to.advance(count);
            }
            match to.filled().len() - before {
                0 => self.has_ended = true,
                count => {
                    self.position += count as u64;
                    return Poll::Ready(Ok(count));
                }
            }
        }
        // Dropping a lane before its end would stop it, and a relay would then end its other direction too.
        while let Some(lane) = self.lanes.last_mut() {
            if ready!(lane.poll_read(context, &mut [0]))? > 0 {
                return Poll::Ready(Err(interrupted()));
            }
            self.lanes.pop();
        }
        Poll::Ready(Ok(0))
    }
}

fn interrupted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "a part of the stream was lost on its route")
}

impl AsyncRead for Receiver {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if to.remaining() > 0 {
            let count = ready!(self.0.receiving.lock().poll_read(context, to))?;
            self.0.count(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut receiving = self.0.receiving.lock();
        receiving.next = Next::Nothing;
        receiving.bundles.clear();
        self.0.busy.notify_one();
    }
}
