//! Two ends, and links that are cut at any byte.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

/// An end with its program, and the bytes on their way to it.
struct End {
    machine: Machine,
    /// The writes that the program has yet to make. The last one is empty.
    writes: VecDeque<Bytes>,
    read: Vec<u8>,
    has_read_end: bool,
    is_reading: bool,
    opened: usize,
    arriving: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Read(usize),
    Send,
    /// This many bytes arrive.
    Deliver(usize),
    Tick,
    Cut,
    StopReading,
}

fn content(sizes: &[usize], seed: usize) -> Vec<Bytes> {
    let piece = |(n, size): (usize, &usize)| {
        let mut piece = vec![(n * 7 + seed) as u8; *size];
        piece[0] = n as u8;
        Bytes::from(piece)
    };
    sizes.iter().enumerate().map(piece).collect()
}

struct Pair([End; 2]);

impl Pair {
    fn new(writes: [&[Bytes]; 2], budget: &Budget) -> Self {
        let end = |open, writes: &[Bytes]| End {
            machine: Machine::new(open, budget),
            writes: writes.iter().cloned().chain([Bytes::new()]).collect(),
            read: Vec::new(),
            has_read_end: false,
            is_reading: true,
            opened: 0,
            arriving: Vec::new(),
        };
        let mut pair = Self([end(Some(Open::Sftp), writes[0]), end(None, writes[1])]);
        pair.step(0, Step::Cut);
        pair
    }

    /// Returns whether anything has happened.
    fn step(&mut self, at: usize, step: Step) -> bool {
        let [first, second] = &mut self.0;
        let (end, other) = if at == 0 { (first, second) } else { (second, first) };
        match step {
            Step::Write => {
                let has_room = end.machine.is_closed() || end.machine.make_room();
                let Some(data) = has_room.then(|| end.writes.pop_front()).flatten() else {
                    return false;
                };
                end.machine.write(data);
            }
            Step::Read(_) if !end.is_reading || end.has_read_end => return false,
            Step::Read(max) => {
                let Some(data) = end.machine.read(max) else { return false };
                end.has_read_end = data.is_empty();
                end.read.extend_from_slice(&data);
            }
            Step::Send => {
                let Some(message) = end.machine.transmit() else { return false };
                message.append_to(&mut other.arriving).unwrap();
            }
            Step::Deliver(count) => return end.deliver(count) > 0,
            Step::Tick => end.machine.tick(),
            Step::Cut => {
                for end in [end, other] {
                    end.arriving.clear();
                    end.machine.link();
                }
            }
            Step::StopReading => {
                end.is_reading = false;
                end.machine.stop_reading();
            }
        }
        true
    }

    /// Runs both programs until nothing happens. The link is cut after `cut` bytes to that end.
    /// Returns whether it got that far.
    fn run(&mut self, mut cut: Option<(usize, usize)>) -> bool {
        let mut has_happened = true;
        while std::mem::take(&mut has_happened) {
            for at in 0..2 {
                for step in [Step::Write, Step::Send, Step::Read(usize::MAX)] {
                    has_happened |= self.step(at, step);
                }
                match &mut cut {
                    Some((end, left)) if *end == at && *left <= self.0[at].arriving.len() => {
                        self.0[at].deliver(*left);
                        (cut, has_happened) = (None, self.step(at, Step::Cut));
                    }
                    Some((end, left)) if *end == at => {
                        let count = self.0[at].deliver(usize::MAX);
                        (*left, has_happened) = (*left - count, has_happened || count > 0);
                    }
                    _ => has_happened |= self.step(at, Step::Deliver(usize::MAX)),
                }
            }
        }
        cut.is_none()
    }

    fn check(&self, writes: [&[Bytes]; 2]) {
        for (end, written) in self.0.iter().zip([writes[1], writes[0]]) {
            assert_eq!(end.machine.interruption(), None);
            assert!(end.machine.is_over() && end.writes.is_empty());
            let written = written.concat();
            assert!(written.starts_with(&end.read), "bytes were lost, doubled or reordered");
            assert!(!end.is_reading || (end.has_read_end && end.read.len() == written.len()));
        }
        let agent = &self.0[1];
        assert!(agent.opened == 1 || (agent.opened == 0 && !agent.is_reading));
    }
}

impl End {
    /// Passes on the frames that are complete within `count` bytes. Returns their length.
    fn deliver(&mut self, count: usize) -> usize {
        let mut rest = &self.arriving[..count.min(self.arriving.len())];
        let mut taken = 0;
        while let Some((header, body)) = rest.split_first_chunk()
            && let Some((frame, later)) =
                body.split_at_checked(u32::from_be_bytes(*header) as usize)
        {
            self.machine.hear();
            self.machine.receive(Message::from_frame(&Bytes::copy_from_slice(frame)).unwrap());
            self.opened += usize::from(self.machine.take_open().is_some());
            (rest, taken) = (later, taken + header.len() + frame.len());
        }
        self.arriving.drain(..taken);
        taken
    }
}

fn step() -> impl Strategy<Value = (usize, Step)> {
    let step = prop_oneof![
        40 => Just(Step::Write),
        20 => (1..2 * MAX_PIECE).prop_map(Step::Read),
        50 => Just(Step::Send),
        20 => prop_oneof![0..200_usize, 0..4 * MAX_PIECE].prop_map(Step::Deliver),
        5 => Just(Step::Tick),
        5 => Just(Step::Cut),
    ];
    (0..2_usize, step)
}

fn sizes() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(prop_oneof![1..10_usize, 1..=MAX_PIECE, Just(MAX_PIECE)], 0..24)
}

proptest! {
    #[test]
    fn every_byte_arrives_once_and_the_session_opens_once(
        (up, down) in (sizes(), sizes()),
        mut steps in prop::collection::vec(step(), 0..300),
        stop in prop::option::weighted(0.3, (0..2_usize, any::<prop::sample::Index>())),
        budget in prop_oneof![Just(0), Just(4 * MAX_WINDOW)],
    ) {
        if let Some((at, index)) = stop {
            steps.insert(index.index(steps.len() + 1), (at, Step::StopReading));
        }
        let (up, down) = (content(&up, 1), content(&down, 2));
        let mut pair = Pair::new([&up, &down], &Budget::new(budget));
        for (at, step) in steps {
            pair.step(at, step);
        }
        pair.run(None);
        pair.check([&up, &down]);
    }
}

#[test]
fn a_link_can_be_cut_at_every_byte() {
    let (up, down) = (content(&[3, 1, 40], 1), content(&[1, 30, 2, 2], 2));
    for at in 0..2 {
        let is_reached = |byte: &usize| {
            let mut pair = Pair::new([&up, &down], &Budget::new(0));
            let is_reached = pair.run(Some((at, *byte)));
            pair.check([&up, &down]);
            is_reached
        };
        assert!((0..).take_while(is_reached).count() > 200);
    }
}

#[test]
fn a_program_that_does_not_read_blocks_only_its_writer() {
    let many = content(&[MAX_PIECE; 40], 1);
    let mut pair = Pair::new([&many, &many], &Budget::new(4 * MAX_WINDOW));
    pair.0[1].is_reading = false;
    pair.run(None);
    assert!(pair.0[0].has_read_end);
    assert!(pair.0[0].writes.len() > 30, "the ends hold little more than the small window");
    pair.0[1].is_reading = true;
    pair.run(None);
    pair.check([&many, &many]);
}

#[test]
fn a_waiting_stream_keeps_output_within_its_budget() {
    let kept = |budget| {
        let (mut machine, piece) = (Machine::new(None, &budget), Bytes::from(vec![0; MAX_PIECE]));
        let mut write = || machine.make_room().then(|| machine.write(piece.clone()));
        std::iter::from_fn(&mut write).count() * MAX_PIECE
    };
    assert_eq!(kept(Budget::new(0)) as u64, MIN_WINDOW);
    assert_eq!(kept(Budget::new(u64::MAX)) as u64, MAX_WINDOW);
    assert!(kept(Budget::new(u64::MAX).part(2 << 20)) < 2 << 20);
}

#[test]
fn the_window_follows_the_reader() {
    let many = content(&[MAX_PIECE; 200], 1);
    let mut pair = Pair::new([&many, &[]], &Budget::new(4 * MAX_WINDOW));
    pair.0[0].writes.pop_back();
    pair.run(None);
    let room = |pair: &Pair| {
        let status = pair.0[1].machine.status();
        status.limit - status.received
    };
    assert_eq!(room(&pair), MAX_WINDOW);
    pair.0[0].writes.extend(many.iter().chain(&many).cloned());
    for _ in 0..200 {
        pair.0[1].is_reading = false;
        pair.run(None);
        pair.0[1].is_reading = true;
        pair.step(1, Step::Read(usize::MAX));
        pair.step(1, Step::Tick);
    }
    let unread = std::iter::from_fn(|| pair.0[1].machine.read(usize::MAX)).take(100).count();
    assert!(unread <= 5, "{unread}");
}

#[test]
fn an_end_that_breaks_the_rules_is_cut_off() {
    let data = |size| Message::Data(vec![0; size].into());
    let open = || Message::Open(Box::new(Open::Sftp));
    let status = |received| Message::Status(Status { received, ..Status::default() });
    for messages in [
        vec![open(), open()],
        vec![data(0), data(1)],
        vec![data(MAX_PIECE + 1)],
        vec![data(MAX_PIECE); 5],
        vec![status(1)],
        vec![status(3 * PIECE_WEIGHT)],
        vec![status(0), status(PIECE_WEIGHT)],
    ] {
        let mut machine = Machine::new(Some(Open::Sftp), &Budget::new(0));
        for message in messages {
            assert_eq!(machine.interruption(), None);
            machine.receive(message);
        }
        assert!(machine.interruption().is_some());
    }
}
