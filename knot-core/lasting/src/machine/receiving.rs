//! The pieces that have arrived at an end, until its program reads them.

use std::collections::VecDeque;

use bytes::Bytes;
use knot_protocol::agent::Open;

use super::{MAX_PIECE, MAX_WINDOW, MIN_WINDOW, PIECE_WEIGHT, Violation, weight};
use crate::{
    budget::Loan,
    message::{Message, Status},
};

#[derive(Debug)]
pub(super) struct Receiving {
    open: Option<Box<Open>>,
    pieces: VecDeque<Bytes>,
    /// The position up to which the program has read.
    consumed: u64,
    received: u64,
    /// It never falls, so a smaller window takes effect only as the program reads.
    limit: u64,
    /// It doubles if the program reads all of it within a tick, and halves if the program does not catch up in one.
    window: u64,
    /// The value of `consumed` at the last tick, or when the window last grew.
    mark: u64,
    has_caught_up: bool,
    has_ended: bool,
    is_stopped: bool,
    loan: Loan,
}

impl Receiving {
    pub(super) fn new(loan: Loan) -> Self {
        Self {
            open: None,
            pieces: VecDeque::new(),
            consumed: 0,
            received: 0,
            limit: MIN_WINDOW,
            window: MIN_WINDOW,
            mark: 0,
            has_caught_up: true,
            has_ended: false,
            is_stopped: false,
            loan,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn status(&self) -> Status {
        let Self { received, limit, is_stopped, .. } = *self;
        Status { received, limit, is_stopped, knows_of_stop: false }
    }

    pub(super) fn accept(&mut self, piece: Message) -> Result<(), Violation> {
        let weight = weight(&piece);
        match piece {
            _ if self.is_stopped => return Ok(()),
            _ if self.has_ended || self.received >= self.limit => return Err(Violation),
            Message::Open(open) if self.received == 0 => {
                (self.open, self.consumed) = (Some(open), weight);
            }
            Message::Data(data) if data.is_empty() => self.has_ended = true,
            Message::Data(data) if data.len() <= MAX_PIECE => self.pieces.push_back(data),
            _ => return Err(Violation),
        }
        self.received += weight;
        Ok(())
    }

    pub(super) fn take_open(&mut self) -> Option<Box<Open>> {
        self.open.take()
    }

    pub(super) fn read(&mut self, max: usize) -> Option<Bytes> {
        let Some(first) = self.pieces.front_mut() else { return self.has_ended.then(Bytes::new) };
        let data = first.split_to(max.min(first.len()));
        self.consumed += data.len() as u64;
        if first.is_empty() {
            self.pieces.pop_front();
            self.consumed += PIECE_WEIGHT;
        }
        self.has_caught_up |= self.pieces.is_empty();
        let wider = MAX_WINDOW.min(2 * self.window);
        if self.pieces.is_empty()
            && self.consumed - self.mark >= self.window
            && self.loan.raise(wider - MIN_WINDOW)
        {
            (self.window, self.mark) = (wider, self.consumed);
        }
        if !self.has_ended {
            self.limit = self.limit.max(self.consumed + self.window);
            self.loan.lower(self.limit - self.consumed - MIN_WINDOW);
        }
        Some(data)
    }

    pub(super) fn tick(&mut self) {
        if !self.has_caught_up {
            self.window = MIN_WINDOW.max(self.window / 2);
        }
        (self.mark, self.has_caught_up) = (self.consumed, self.pieces.is_empty());
    }

    pub(super) fn stop(&mut self) {
        (self.is_stopped, self.pieces) = (!self.has_ended, VecDeque::new());
        self.loan.lower(0);
    }
}
