//! State of one viewer: its position in the output, and input that the server has not acknowledged
//! yet.

use std::collections::VecDeque;
use std::io::{self, Write};

use bytes::Bytes;
use knot_protocol::agent::escape_sequences::{Piece, Scanner};

use crate::escape::Escape;
use uuid::Uuid;

use crate::tty::RESET;
use knot_api::terminals::{self, CreateTerminal, ServerMessage, TerminalSize};

/// Escape sequence that leaves the alternate screen. Sent on the normal screen, it does harm.
const LEAVE_ALTERNATE_SCREEN: &str = "\u{1b}[?1049l";
/// Maximum input that waits for acknowledgement, in bytes.
const INPUT_BUFFER_LEN: usize = 64 * 1024;

/// Viewer of one terminal, across connections.
#[derive(Debug)]
pub(super) struct View {
    /// The terminal to create; `None` once it exists.
    make: Option<CreateTerminal>,
    viewer: Uuid,
    pub(super) size: TerminalSize,
    /// Number of the next output byte; `None` until a snapshot is complete.
    next_byte: Option<u64>,
    /// Number of bytes that are missing from a snapshot, and the number of the output byte after
    /// it.
    snapshot: (u64, u64),
    /// Number of output bytes when this connection began.
    live_from: u64,
    /// Whether this viewer is the active one, whose terminal answers queries of programs.
    is_active: bool,
    /// Number of input bytes that the server has acknowledged.
    acked: u64,
    /// Input that the server has not acknowledged.
    unacked: VecDeque<Bytes>,
    /// Length of `unacked`, in bytes.
    unacked_len: usize,
    /// Number of chunks of `unacked` that this connection has sent; `None` before it is attached.
    sent: Option<usize>,
    /// Number of output bytes that this connection has received.
    received: u64,
    scanner: Scanner,
    is_alternate: bool,
    escape: Escape,
}

impl View {
    /// Creates a viewer of a new terminal, or of an existing one if `make` is `None`.
    pub(super) fn new(make: Option<CreateTerminal>, size: TerminalSize) -> Self {
        Self {
            make,
            viewer: Uuid::new_v4(),
            size,
            next_byte: None,
            snapshot: (0, 0),
            live_from: 0,
            is_active: false,
            acked: 0,
            unacked: VecDeque::new(),
            unacked_len: 0,
            sent: None,
            received: 0,
            scanner: Scanner::default(),
            is_alternate: false,
            escape: Escape::LineStart,
        }
    }

    /// Begins a connection. Returns the first message to send.
    pub(super) fn begin_connection(&mut self) -> terminals::View {
        (self.sent, self.received) = (None, 0);
        terminals::View {
            create: self.make.clone(),
            viewer: self.viewer,
            size: self.size,
            resume_at: self.next_byte,
            acked: self.acked,
        }
    }

    /// Whether the last connection was attached to the terminal.
    pub(super) fn was_attached(&self) -> bool {
        self.sent.is_some()
    }

    /// Whether there is room for more input.
    pub(super) fn has_room(&self) -> bool {
        self.unacked_len < INPUT_BUFFER_LEN
    }

    /// Adds input. Returns whether it ended with the key sequence that detaches.
    pub(super) fn typed(&mut self, bytes: &[u8]) -> bool {
        let Some(forwarded) = self.escape.filter(bytes) else { return true };
        if !forwarded.is_empty() {
            self.unacked_len += forwarded.len();
            self.unacked.push_back(forwarded.into());
        }
        false
    }

    /// Returns the next input to send.
    pub(super) fn next_to_send(&mut self) -> Option<Bytes> {
        let sent = self.sent.as_mut()?;
        let next = self.unacked.get(*sent)?.clone();
        *sent += 1;
        Some(next)
    }

    /// Drops input up to byte `acked`.
    fn acknowledge(&mut self, acked: u64) {
        while self.acked < acked
            && let Some(mut bytes) = self.unacked.pop_front()
        {
            let done = usize::try_from(acked - self.acked).unwrap_or(usize::MAX).min(bytes.len());
            let rest = bytes.split_off(done);
            self.acked += done as u64;
            self.unacked_len -= done;
            if !rest.is_empty() {
                self.unacked.push_front(rest);
            } else if let Some(sent) = &mut self.sent {
                *sent = sent.saturating_sub(1);
            }
        }
        self.acked = self.acked.max(acked);
    }

    /// Handles a message from the server.
    pub(super) fn on_message(&mut self, message: ServerMessage) {
        match message {
            ServerMessage::Attached(attached) => {
                self.make = None;
                (self.next_byte, self.snapshot) = (attached.resume_at, (0, 0));
                (self.live_from, self.is_active) = (attached.live_from, attached.active);
                self.acknowledge(attached.acked);
                self.sent = Some(0);
            }
            ServerMessage::Snapshot(snapshot) => {
                (self.next_byte, self.snapshot) = (None, (snapshot.length, snapshot.at));
            }
            ServerMessage::Ack(acked) => self.acknowledge(acked),
            ServerMessage::Active(active) => self.is_active = active,
            // This program cannot change the size of its own terminal.
            ServerMessage::Size(_) | ServerMessage::Closed(_) => {}
        }
    }

    /// Handles output. Returns the part to display, and the number of bytes that this connection
    /// has received.
    ///
    /// Leaves out queries to the terminal that another viewer answers, and replayed ones, for whose
    /// answer no program waits any longer.
    pub(super) fn output(&mut self, bytes: &[u8]) -> (Vec<u8>, u64) {
        let length = bytes.len() as u64;
        self.received += length;
        let mut visible = Vec::with_capacity(bytes.len());
        let replayed_len = match &mut self.next_byte {
            Some(next_byte) => {
                let replayed_len = self.live_from.saturating_sub(*next_byte).min(length);
                *next_byte += length;
                replayed_len
            }
            None => {
                let (missing, after) = &mut self.snapshot;
                *missing = missing.saturating_sub(length);
                self.next_byte = (*missing == 0).then_some(*after);
                length
            }
        };
        let (replayed, live) = bytes.split_at(usize::try_from(replayed_len).unwrap_or(bytes.len()));
        let Self { scanner, is_alternate, is_active, .. } = self;
        for (bytes, answers) in [(replayed, false), (live, *is_active)] {
            scanner.scan(bytes, |piece| {
                match piece.bytes() {
                    b"\x1b[?1049h" | b"\x1b[?1047h" | b"\x1b[?47h" => *is_alternate = true,
                    b"\x1b[?1049l" | b"\x1b[?1047l" | b"\x1b[?47l" => *is_alternate = false,
                    _ => {}
                }
                if answers || !piece.is_query() || matches!(piece, Piece::Text(_)) {
                    visible.extend_from_slice(piece.bytes());
                }
            });
        }
        (visible, self.received)
    }

    /// Resets this terminal after programs that could not do so themselves.
    pub(super) fn restore_terminal(&self) {
        let mut out = io::stdout().lock();
        let leave_screen = if self.is_alternate { LEAVE_ALTERNATE_SCREEN } else { "" };
        let _ = write!(out, "{leave_screen}{RESET}\r\n").and_then(|()| out.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use knot_api::terminals::Attached;

    const SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };

    fn attach(view: &mut View, resume_at: Option<u64>, live_from: u64, acked: u64, active: bool) {
        view.begin_connection();
        let attached = Attached { resume_at, live_from, acked, size: SIZE, active };
        view.on_message(ServerMessage::Attached(attached));
    }

    #[test]
    fn input_without_ack_is_sent_again() {
        let mut view = View::new(None, SIZE);
        assert!(!view.typed(b"ab") && !view.typed(b"cd"));
        assert_eq!(view.next_to_send(), None, "not attached yet");
        attach(&mut view, Some(0), 0, 0, true);
        assert_eq!(view.next_to_send().as_deref(), Some(&b"ab"[..]));
        view.on_message(ServerMessage::Ack(1));
        assert_eq!(view.next_to_send().as_deref(), Some(&b"cd"[..]));
        assert_eq!(view.next_to_send(), None);
        attach(&mut view, Some(0), 0, 3, true);
        assert_eq!(view.next_to_send().as_deref(), Some(&b"d"[..]));
        view.on_message(ServerMessage::Ack(4));
        assert_eq!(
            (view.next_to_send(), view.begin_connection().acked, view.unacked_len),
            (None, 4, 0)
        );
    }

    #[test]
    fn queries_reach_only_the_active_viewer_and_only_once() {
        let query = b"a\x1b[6nb";
        let mut view = View::new(None, SIZE);
        attach(&mut view, Some(0), 6, 0, true);
        assert_eq!(view.output(query), (b"ab".to_vec(), 6), "a replay");
        assert_eq!(view.output(query), (query.to_vec(), 12));
        view.on_message(ServerMessage::Active(false));
        assert_eq!(view.output(query).0, b"ab");
        assert_eq!(view.begin_connection().resume_at, Some(18));
    }

    #[test]
    fn an_incomplete_snapshot_is_requested_again() {
        let mut view = View::new(None, SIZE);
        attach(&mut view, None, 100, 0, true);
        let snapshot = terminals::Snapshot { at: 100, length: 4 };
        view.on_message(ServerMessage::Snapshot(snapshot));
        view.output(b"ab");
        assert_eq!(view.begin_connection().resume_at, None);
        view.output(b"cd");
        assert_eq!(view.begin_connection().resume_at, Some(100));
    }

    #[test]
    fn enter_tilde_and_dot_detach() {
        let mut view = View::new(None, SIZE);
        assert!(!view.typed(b"a~.") && !view.typed(b"\r") && !view.typed(b"~~.\r~x"));
        attach(&mut view, Some(0), 0, 0, true);
        let mut sent = Vec::new();
        while let Some(bytes) = view.next_to_send() {
            sent.extend_from_slice(&bytes);
        }
        assert_eq!(sent, b"a~.\r~.\r~x");
        assert!(view.typed(b"\r~."));
    }

    #[test]
    fn the_alternate_screen_is_detected_however_the_output_is_split() {
        let output = b"text\x1b[?1049hvim\x1b[?25l";
        for size in 1..output.len() {
            let mut view = View::new(None, SIZE);
            attach(&mut view, Some(0), 0, 0, true);
            output.chunks(size).for_each(|chunk| drop(view.output(chunk)));
            assert!(view.is_alternate, "chunks of {size}");
            LEAVE_ALTERNATE_SCREEN
                .as_bytes()
                .chunks(size)
                .for_each(|chunk| drop(view.output(chunk)));
            assert!(!view.is_alternate, "chunks of {size}");
        }
    }
}
