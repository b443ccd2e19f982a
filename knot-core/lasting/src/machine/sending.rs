//! The pieces that an end has written, until the other end confirms them.

use std::collections::VecDeque;

use super::{MAX_PIECE, MAX_WINDOW, MIN_WINDOW, Violation, weight};
use crate::{
    budget::Loan,
    message::{Message, Status},
};

/// How far a writer may be ahead of a link that works. More would only delay the effect of Ctrl-C.
const MAX_UNSENT: u64 = 2 * MAX_PIECE as u64;

#[derive(Debug)]
pub(super) struct Sending {
    pieces: VecDeque<Message>,
    /// The position of the first piece.
    confirmed: u64,
    /// The position after the last piece.
    written: u64,
    /// The index and the position of the next piece for this link; `None` until its first status.
    next: Option<(usize, u64)>,
    limit: u64,
    is_finished: bool,
    is_stopped: bool,
    loan: Loan,
}

impl Sending {
    pub(super) fn new(loan: Loan) -> Self {
        Self {
            pieces: VecDeque::new(),
            confirmed: 0,
            written: 0,
            next: None,
            limit: 0,
            is_finished: false,
            is_stopped: false,
            loan,
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.is_finished && self.confirmed == self.written
    }

    pub(super) fn make_room(&mut self, is_waiting: bool) -> bool {
        let unsent = self.written - self.next.map_or(self.confirmed, |(_, position)| position);
        let kept = self.written - self.confirmed;
        (is_waiting || unsent < MAX_UNSENT)
            && kept < MAX_WINDOW
            && self.loan.raise(kept.saturating_sub(MIN_WINDOW))
    }

    pub(super) fn push(&mut self, piece: Message) {
        if !self.is_finished && !self.is_stopped {
            self.is_finished = matches!(&piece, Message::Data(data) if data.is_empty());
            self.written += weight(&piece);
            self.pieces.push_back(piece);
        }
    }

    /// Returns the next piece that the link may carry.
    pub(super) fn next(&mut self) -> Option<Message> {
        let (index, position) = self.next.filter(|(_, position)| *position < self.limit)?;
        let piece = self.pieces.get(index)?;
        self.next = Some((index + 1, position + weight(piece)));
        Some(piece.clone())
    }

    /// Waits for the other end to say where it continues.
    pub(super) fn rewind(&mut self) {
        self.next = None;
    }

    pub(super) fn confirm(&mut self, status: &Status) -> Result<(), Violation> {
        if status.is_stopped || self.is_stopped {
            self.stop();
            return Ok(());
        }
        while self.confirmed < status.received {
            self.confirmed += weight(&self.pieces.pop_front().ok_or(Violation)?);
            if let Some((index, _)) = &mut self.next {
                *index = index.checked_sub(1).ok_or(Violation)?;
            }
        }
        self.next.get_or_insert((0, self.confirmed));
        self.limit = status.limit;
        self.loan.lower((self.written - self.confirmed).saturating_sub(MIN_WINDOW));
        if self.confirmed == status.received { Ok(()) } else { Err(Violation) }
    }

    /// Discards all pieces, now and later.
    pub(super) fn stop(&mut self) {
        (self.is_stopped, self.pieces) = (true, VecDeque::new());
        self.loan.lower(0);
    }
}
