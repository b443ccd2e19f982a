//! Reads the output of a command, and lets a fast one collect in its pipe.
//!
//! Most programs write a few kilobytes at a time. If each write were sent at once, the agent, the
//! servers and the client would spend much of their time waking each other.

use std::{
    io,
    os::fd::OwnedFd,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::pipe::fcntl_setpipe_size;
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::unix::pipe::Receiver,
    time::{Sleep, sleep},
};

/// How long output collects. The timer rounds this up to its next millisecond.
const PAUSE: Duration = Duration::from_micros(1);
/// The size of the pipe while output collects: the most that Linux allows by default.
const LARGE_PIPE: usize = 1 << 20;
/// The size of the pipe otherwise. Linux limits the total size of a user's pipes.
const USUAL_PIPE: usize = 64 << 10;
/// How much output must follow a pause, in bytes. With less, the command is slow, or waits for replies.
const MIN_COLLECTED: usize = 128 << 10;
/// How many bytes are sent at once before the first pause, and after one that collected too little.
const UNPAUSED_LEN: usize = 4 << 20;

/// The reading end of a command's output.
pub(crate) struct OutputPipe {
    /// `None` after a failure.
    state: Option<State>,
    pace: Pace,
}

enum State {
    Reading(Receiver),
    /// The runtime does not watch the pipe, so writes to it wake nobody.
    Paused(OwnedFd, Pin<Box<Sleep>>),
}

/// Decides whether to pause when the pipe is empty.
#[derive(Debug, Default)]
struct Pace {
    is_fast: bool,
    /// The bytes since the last pause, or since the output was found to be slow.
    read: usize,
}

impl Pace {
    fn should_pause(&mut self) -> bool {
        let needed = if self.is_fast { MIN_COLLECTED } else { UNPAUSED_LEN };
        self.is_fast = self.read >= needed;
        if self.is_fast {
            self.read = 0;
        }
        self.is_fast
    }
}

impl OutputPipe {
    pub(crate) fn new(pipe: Receiver) -> Self {
        Self { state: Some(State::Reading(pipe)), pace: Pace::default() }
    }

    /// Returns the state that follows when the pipe is empty.
    fn when_empty(&mut self, pipe: Receiver) -> io::Result<State> {
        let was_fast = self.pace.is_fast;
        match (was_fast, self.pace.should_pause()) {
            // A command would have to wait for a small pipe.
            (false, true) => self.pace.is_fast = fcntl_setpipe_size(&pipe, LARGE_PIPE).is_ok(),
            (true, false) => drop(fcntl_setpipe_size(&pipe, USUAL_PIPE)),
            _ => {}
        }
        Ok(match self.pace.is_fast {
            true => State::Paused(pipe.into_nonblocking_fd()?, Box::pin(sleep(PAUSE))),
            false => State::Reading(pipe),
        })
    }
}

impl AsyncRead for OutputPipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(State::Paused(_, pause)) = &mut self.state {
            ready!(pause.as_mut().poll(context));
        }
        let mut pipe = match self.state.take().ok_or(io::ErrorKind::BrokenPipe)? {
            State::Reading(pipe) => pipe,
            State::Paused(pipe, _) => Receiver::from_owned_fd_unchecked(pipe)?,
        };
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let polled = Pin::new(&mut pipe).poll_read(context, buffer);
        let count = buffer.filled().len() - before;
        self.pace.read = self.pace.read.saturating_add(count);
        let is_empty = (1..room).contains(&count);
        self.state = Some(if is_empty { self.when_empty(pipe)? } else { State::Reading(pipe) });
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_output_that_stays_fast_is_paused() {
        let mut pace = Pace::default();
        let mut pauses_after = |read| {
            pace.read += read;
            pace.should_pause()
        };
        assert!(!pauses_after(1), "a keystroke");
        assert!(pauses_after(UNPAUSED_LEN));
        assert!(pauses_after(MIN_COLLECTED));
        assert!(!pauses_after(MIN_COLLECTED - 1), "the command may wait for a reply");
        assert!(!pauses_after(MIN_COLLECTED));
    }
}
