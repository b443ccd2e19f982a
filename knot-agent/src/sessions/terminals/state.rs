//! The state of a terminal and its viewers: a state machine without a process, a stream or a clock.
//!
//! The terminal's output is stored once, in a log. Each viewer has a position in it, and receives
//! the next bytes when it is ready. So a slow viewer does not delay the others, and a disconnected
//! one resumes where it was. A viewer whose position is no longer in the log receives a snapshot of
//! the screen.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use bytes::Bytes;
use knot_protocol::agent::{
    Attach, Attached, Exit, FromTerminal, MAX_CHUNK, MAX_VIEWERS, TerminalSize,
};
use uuid::Uuid;

use super::{
    log::{Entry, Log, MAX_LOG, Mark, Position},
    screen::{Screen, bounded},
};

/// How far the terminal may be ahead of the fastest viewer, in bytes.
///
/// After users interrupt a program that writes without end, they still have to wait for this much
/// output.
pub(super) const MAX_AHEAD: u64 = 256 << 10;
/// How long a viewer that receives nothing may delay the terminal.
pub(super) const STUCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of past viewers whose input offset is remembered.
const MAX_PAST_VIEWERS: usize = 64;
/// How much scrollback a new viewer receives, in bytes.
const MAX_SCROLLBACK_LEN: usize = 128 << 10;
/// How much of the log is replayed to reconstruct the scrollback, in bytes.
const SCROLLBACK_LOG_LEN: u64 = 512 << 10;

/// The state of one terminal.
pub(super) struct State {
    log: Log,
    screen: Screen,
    size: TerminalSize,
    active_viewer: Option<Uuid>,
    viewers: BTreeMap<Uuid, Viewer>,
    /// Past viewers, latest last, and how much of their input was received.
    past_viewers: VecDeque<(Uuid, u64)>,
    streams: u64,
    input_number: u64,
    end_reason: Option<EndReason>,
}

/// Why the output ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndReason {
    /// The command has ended.
    Exit(Exit),
    /// The agent is stopping.
    Stopping,
}

struct Viewer {
    stream: u64,
    position: Position,
    /// Frames to send before the viewer continues with the log.
    queued_frames: VecDeque<FromTerminal>,
    snapshot: Bytes,
    size: TerminalSize,
    received: u64,
    acked: u64,
    input_number: u64,
    /// When it last received output, or had nothing to receive.
    progressed_at: Instant,
}

/// What a viewer's task must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Send this frame.
    Send(FromTerminal),
    /// Send this frame, then end the stream.
    Finish(FromTerminal),
    /// Wait until the state changes.
    Wait,
}

/// Whether to read the terminal's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    /// Now.
    Now,
    /// After the state has changed, or at this time.
    Until(Instant),
}

/// The terminal has the maximum number of viewers. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TooMany;

/// The viewer's stream was replaced, or it skipped input bytes. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InvalidInput;

impl State {
    /// Creates the state of a terminal without output.
    pub(super) fn new(size: TerminalSize) -> Self {
        Self::with_log(size, MAX_LOG)
    }

    fn with_log(size: TerminalSize, limit: usize) -> Self {
        let size = bounded(size);
        Self {
            log: Log::new(limit, size),
            screen: Screen::new(size, 0),
            size,
            active_viewer: None,
            viewers: BTreeMap::new(),
            past_viewers: VecDeque::new(),
            streams: 0,
            input_number: 0,
            end_reason: None,
        }
    }

    /// Returns the terminal's size.
    pub(super) fn size(&self) -> TerminalSize {
        self.size
    }

    /// Returns the number of viewers.
    pub(super) fn viewers(&self) -> usize {
        self.viewers.len()
    }

    /// Records output of the terminal.
    pub(super) fn output(&mut self, bytes: &[u8], now: Instant) {
        let end = self.log.end_position();
        for viewer in self.viewers.values_mut().filter(|viewer| viewer.is_up_to_date(end)) {
            viewer.progressed_at = now;
        }
        self.log.push(bytes);
        self.screen.feed(bytes);
    }

    /// Records that the output has ended.
    pub(super) fn end(&mut self, reason: EndReason) {
        self.end_reason.get_or_insert(reason);
    }

    /// Attaches a viewer, or attaches it again. Returns the number of its stream.
    pub(super) fn attach(
        &mut self,
        attach: &Attach,
        now: Instant,
    ) -> Result<(u64, Attached), TooMany> {
        let id = attach.viewer;
        let known = self.viewers.get(&id).map(|viewer| viewer.received);
        if known.is_none() && self.viewers.len() >= MAX_VIEWERS {
            return Err(TooMany);
        }
        let past = self.past_viewers.iter().position(|(past, _)| *past == id);
        let past =
            past.and_then(|index| self.past_viewers.remove(index)).map(|(_, received)| received);
        let received = known.or(past).unwrap_or(attach.acked);
        let end = self.log.end();
        let resume_position = attach.resume_at.and_then(|from| self.log.position(from));
        let is_new = attach.resume_at.is_none() && end == 0;
        let resume_position = resume_position.or_else(|| self.log.position(0).filter(|_| is_new));
        self.streams += 1;
        let mut viewer = Viewer {
            stream: self.streams,
            position: resume_position.unwrap_or_else(|| self.log.end_position()),
            queued_frames: VecDeque::new(),
            snapshot: Bytes::new(),
            size: bounded(attach.size),
            received,
            acked: received,
            input_number: 0,
            progressed_at: now,
        };
        let (size, active_viewer) = self.log.state(viewer.position);
        if resume_position.is_none() {
            self.queue_snapshot(&mut viewer, attach.resume_at.is_none());
        }
        let attached = Attached {
            resume_at: resume_position.map(|position| position.offset),
            live_from: end,
            acked: received,
            size,
            active: active_viewer == Some(id),
        };
        let is_alone = self.viewers.keys().all(|other| *other == id);
        let window_size = viewer.size;
        self.viewers.insert(id, viewer);
        if is_alone {
            self.activate(id, window_size);
        }
        Ok((self.streams, attached))
    }

    /// Detaches a viewer, unless it has opened another stream since.
    pub(super) fn detach(&mut self, id: Uuid, stream: u64) {
        if self.viewers.get(&id).is_none_or(|viewer| viewer.stream != stream) {
            return;
        }
        let Some(viewer) = self.viewers.remove(&id) else { return };
        self.past_viewers.push_back((id, viewer.received));
        if self.past_viewers.len() > MAX_PAST_VIEWERS {
            self.past_viewers.pop_front();
        }
        if self.active_viewer == Some(id) {
            let next = self.viewers.iter().max_by_key(|(_, viewer)| viewer.input_number);
            self.active_viewer = next.map(|(id, _)| *id);
            self.log.mark(Mark::ActiveViewer(self.active_viewer));
        }
    }

    /// Records a viewer's input, and returns the bytes that the command has not received yet.
    pub(super) fn input(
        &mut self,
        id: Uuid,
        stream: u64,
        offset: u64,
        mut bytes: Bytes,
    ) -> Result<Bytes, InvalidInput> {
        let viewer = self.viewers.get_mut(&id).filter(|viewer| viewer.stream == stream);
        let viewer = viewer.ok_or(InvalidInput)?;
        let duplicate = viewer.received.checked_sub(offset).ok_or(InvalidInput)?;
        let duplicate = usize::try_from(duplicate).unwrap_or(usize::MAX).min(bytes.len());
        let new = bytes.split_off(duplicate);
        if !new.is_empty() {
            viewer.received += new.len() as u64;
            self.input_number += 1;
            viewer.input_number = self.input_number;
            let size = viewer.size;
            self.activate(id, size);
        }
        Ok(new)
    }

    /// Records the size of a viewer's window, and resizes the terminal to it.
    pub(super) fn resize(&mut self, id: Uuid, stream: u64, size: TerminalSize) {
        let viewer = self.viewers.get_mut(&id).filter(|viewer| viewer.stream == stream);
        let Some(viewer) = viewer else { return };
        viewer.size = bounded(size);
        let size = viewer.size;
        self.set_size(size);
    }

    /// Makes the viewer that typed last the active one, and gives the terminal the size of its
    /// window.
    fn activate(&mut self, id: Uuid, size: TerminalSize) {
        if self.active_viewer != Some(id) {
            self.active_viewer = Some(id);
            self.log.mark(Mark::ActiveViewer(self.active_viewer));
        }
        self.set_size(size);
    }

    fn set_size(&mut self, size: TerminalSize) {
        if self.size != size {
            self.size = size;
            self.screen.resize(size);
            self.log.mark(Mark::Size(size));
        }
    }

    /// Returns the next step for a viewer's stream.
    pub(super) fn next(&mut self, id: Uuid, stream: u64, now: Instant) -> Next {
        let Some(mut viewer) = self.viewers.remove(&id) else {
            return Next::Finish(FromTerminal::Replaced);
        };
        let next = if viewer.stream == stream {
            self.next_of(id, &mut viewer, now)
        } else {
            Next::Finish(FromTerminal::Replaced)
        };
        self.viewers.insert(id, viewer);
        next
    }

    fn next_of(&mut self, id: Uuid, viewer: &mut Viewer, now: Instant) -> Next {
        if viewer.acked != viewer.received {
            viewer.acked = viewer.received;
            return Next::Send(FromTerminal::Ack(viewer.received));
        }
        loop {
            if let Some(frame) = viewer.queued_frames.pop_front() {
                return Next::Send(frame);
            }
            if !viewer.snapshot.is_empty() {
                viewer.progressed_at = now;
                let piece = viewer.snapshot.split_to(viewer.snapshot.len().min(MAX_CHUNK));
                return Next::Send(FromTerminal::Output(piece));
            }
            let Ok(next) = self.log.next(viewer.position, MAX_CHUNK) else {
                let (size, active_viewer) = self.log.state(self.log.end_position());
                viewer.queued_frames.push_back(FromTerminal::Size(size));
                viewer.queued_frames.push_back(FromTerminal::Active(active_viewer == Some(id)));
                self.queue_snapshot(viewer, false);
                continue;
            };
            let Some((entry, next_position)) = next else { break };
            viewer.position = next_position;
            match entry {
                Entry::Mark(Mark::Size(size)) => return Next::Send(FromTerminal::Size(size)),
                Entry::Mark(Mark::ActiveViewer(active_viewer)) => {
                    return Next::Send(FromTerminal::Active(active_viewer == Some(id)));
                }
                Entry::Bytes(bytes) => {
                    viewer.progressed_at = now;
                    return Next::Send(FromTerminal::Output(bytes));
                }
            }
        }
        match self.end_reason {
            Some(EndReason::Exit(exit)) => Next::Finish(FromTerminal::Ended(exit)),
            Some(EndReason::Stopping) => Next::Finish(FromTerminal::Stopping),
            None => Next::Wait,
        }
    }

    /// Queues a snapshot of the screen, after which the viewer continues with the log.
    ///
    /// Only a viewer's first snapshot has scrollback. A viewer that has missed more than the log holds gets none.
    fn queue_snapshot(&mut self, viewer: &mut Viewer, is_first: bool) {
        viewer.position = self.log.end_position();
        let scrollback = if is_first { self.scrollback() } else { VecDeque::new() };
        let snapshot = self.screen.snapshot(&scrollback);
        let length = snapshot.len() as u64;
        viewer
            .queued_frames
            .push_back(FromTerminal::Snapshot { at: viewer.position.offset, length });
        viewer.snapshot = snapshot.into();
    }

    /// Reconstructs the scrollback by replaying the log, because it is not stored.
    fn scrollback(&self) -> VecDeque<String> {
        let start = self.log.start().max(self.log.end().saturating_sub(SCROLLBACK_LOG_LEN));
        let Some(mut position) = self.log.position(start) else { return VecDeque::new() };
        let mut screen = Screen::new(self.log.state(position).0, MAX_SCROLLBACK_LEN);
        while let Ok(Some((entry, next_position))) = self.log.next(position, MAX_CHUNK) {
            position = next_position;
            match entry {
                Entry::Bytes(bytes) => screen.feed(&bytes),
                Entry::Mark(Mark::Size(size)) => screen.resize(size),
                Entry::Mark(Mark::ActiveViewer(_)) => {}
            }
        }
        screen.scrollback()
    }

    /// Returns whether to read the terminal's output now.
    pub(super) fn read(&self, now: Instant) -> Read {
        let end = self.log.end_position();
        let awaited = || {
            self.viewers.values().filter(|viewer| {
                viewer.is_up_to_date(end) || now < viewer.progressed_at + STUCK_TIMEOUT
            })
        };
        let Some(fastest) = awaited().map(|viewer| viewer.position.offset).max() else {
            return Read::Now;
        };
        if end.offset - fastest < MAX_AHEAD {
            return Read::Now;
        }
        let stuck = awaited().map(|viewer| viewer.progressed_at + STUCK_TIMEOUT).min();
        stuck.map_or(Read::Now, Read::Until)
    }
}

impl Viewer {
    fn is_up_to_date(&self, end: Position) -> bool {
        self.position.offset == end.offset && self.snapshot.is_empty()
    }
}

#[cfg(test)]
mod tests;
