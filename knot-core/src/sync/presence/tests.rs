//! One sender and one receiver, with a link that the tests control.

use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::{id::Kind, wire};

const A: ServerId = ServerId(Uuid::from_u128(1));
const B: ServerId = ServerId(Uuid::from_u128(2));

struct Pair {
    now: Duration,
    sender: Presence,
    receiver: Presence,
    shown: BTreeMap<DocId, Bytes>,
}

impl Pair {
    fn new() -> Self {
        let (mut sender, mut receiver) = (Presence::new(A, 1), Presence::new(B, 1));
        sender.peer_up(B);
        receiver.peer_up(A);
        Self { now: Duration::ZERO, sender, receiver, shown: BTreeMap::new() }
    }

    fn publish(&mut self, n: u128, len: Option<usize>) {
        let subject = DocId { kind: Kind::new("thing"), uuid: Uuid::from_u128(n) };
        self.sender.publish(subject, len.map(|len| vec![0_u8; len].into()));
    }

    fn tick(&mut self) -> Vec<(ServerId, Message)> {
        self.now += Duration::from_millis(100);
        [self.sender.flush(self.now), self.receiver.flush(self.now)].concat()
    }

    fn deliver(&mut self, (to, message): (ServerId, Message)) {
        if to == A {
            self.sender.receive(self.now, B, records(message));
            return;
        }
        let received = self.receiver.receive(self.now, A, records(message));
        self.shown.retain(|_, _| !received.starts_over);
        self.show(received.records);
    }

    fn show(&mut self, records: Vec<Record>) {
        for Record { subject, value, .. } in records {
            self.shown.remove(&subject);
            self.shown.extend(value.map(|value| (subject, value)));
        }
    }

    /// Delivers everything for 10 s, and compares both ends. Returns the number of records, including marks.
    fn settle(&mut self) -> usize {
        let mut count = 0;
        for _ in 0..100 {
            for send in self.tick() {
                count += records(send.1.clone()).len();
                self.deliver(send);
            }
        }
        assert!(self.shown == self.sender.own, "the two ends differ");
        count
    }
}

fn records(message: Message) -> Vec<Record> {
    let Message::Presence(records) = message else { panic!("{message:?}") };
    records
}

#[test]
fn a_change_costs_one_receipt_and_an_idle_link_nothing() {
    let mut pair = Pair::new();
    assert_eq!(pair.settle(), 0);
    pair.publish(0, Some(1));
    pair.settle();
    pair.publish(0, Some(2));
    assert_eq!([pair.settle(), pair.settle()], [3, 0]);
}

#[test]
fn only_the_subjects_of_a_lost_message_are_sent_again() {
    let mut pair = Pair::new();
    (0..1_000).for_each(|n| pair.publish(n, Some(1)));
    pair.settle();
    pair.publish(7, None);
    assert_eq!(pair.tick().len(), 1);
    assert!(pair.settle() < 10);
}

#[test]
fn nothing_waits_for_a_stalled_peer_of_subjects_that_come_and_go() {
    let mut pair = Pair::new();
    pair.publish(0, Some(1));
    pair.settle();
    for n in 0..2_000 {
        pair.publish(n, None);
        pair.publish(n + 1, Some(1));
        pair.tick();
    }
    assert!(pair.settle() < 100);
}

#[test]
fn a_peer_that_answers_late_gets_everything() {
    let mut pair = Pair::new();
    for n in 0..1_100 {
        pair.publish(n, Some(1));
        pair.tick();
    }
    pair.settle();
}

#[test]
fn everything_arrives_in_small_frames_despite_dropped_ones() {
    let mut pair = Pair::new();
    (0..500).for_each(|n| pair.publish(n, Some(9_000)));
    for round in 0..20 {
        let sends = pair.tick();
        if round % 2 == 0 {
            pair.sender.missed(pair.now, B);
            continue;
        }
        for send in sends {
            wire::encode_frame(&send.1, 64 << 10).unwrap();
            pair.deliver(send);
        }
    }
    pair.settle();
}

#[test]
fn presence_counts_only_for_its_sender_and_with_a_mark() {
    let subject = DocId { kind: Kind::new("thing"), uuid: Uuid::nil() };
    let of = |server| Record { subject, server, run: 1, n: 1, value: Some(Bytes::new()) };
    let mut pair = Pair::new();
    assert_eq!(pair.receiver.receive(pair.now, A, vec![of(A)]).records, []);
    let mark = Mark::Sequence { session: 1, number: 1 }.to_record(A);
    assert_eq!(pair.receiver.receive(pair.now, A, vec![mark, of(B), of(A)]).records, [of(A)]);
}

proptest! {
    #[test]
    fn any_loss_duplication_and_order_is_repaired(
        steps in prop::collection::vec((0..12_u8, 0..4_u128, 0..20_000_usize), 0..80),
    ) {
        let (mut pair, mut sent) = (Pair::new(), Vec::<(ServerId, Message)>::new());
        for (step, subject, n) in steps {
            match step {
                0..2 => pair.publish(subject, Some(n)),
                2..4 => pair.publish(subject, None),
                4..7 => sent.extend(pair.tick()),
                7 => pair.sender.peer_up(B),
                _ => sent.iter().nth_back(n % 5).into_iter().for_each(|send| pair.deliver(send.clone())),
            }
        }
        pair.settle();
        sent.into_iter().for_each(|send| pair.deliver(send));
        pair.settle();
    }
}
