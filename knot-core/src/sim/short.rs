//! Short schedules: a few operations on three servers, with one or two faults among them.
//!
//! Most faults of replication need only that, and such a schedule costs a fraction of a long one.

use std::fmt::Debug;

use proptest::prelude::{BoxedStrategy, Strategy, any, prop};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{Delivery, Fault, Network, Schedule, Step};
use crate::doc::LayerPolicy;

const SERVERS: usize = 3;
/// How long servers need to link and to share the first operation, in milliseconds.
const LINKING: u64 = 400;

pub(super) fn schedule<O: Debug>(
    operation: BoxedStrategy<O>,
) -> impl Strategy<Value = Schedule<O>> {
    let parts = (any::<u64>().no_shrink(), prop::collection::vec(operation, 4..=9));
    parts.prop_map(|(seed, operations)| weave(seed, operations))
}

/// Spreads operations over servers and time, and puts faults between them.
fn weave<O>(seed: u64, operations: Vec<O>) -> Schedule<O> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut steps = Vec::new();
    for operation in operations {
        let (at, is_first) = (rng.random_range(0..SERVERS), steps.is_empty());
        steps.push(match rng.random_ratio(1, 10) {
            true => Step::AskDurable(at, operation, rng.random_range(2..=SERVERS)),
            false => Step::Ask(at, operation),
        });
        match rng.random_range(0..10_u8) {
            0..7 if is_first => steps.push(Step::Wait(LINKING)),
            0..3 => {}
            3..9 => steps.push(Step::Wait(rng.random_range(2..50))),
            _ => steps.push(Step::Wait(rng.random_range(50..LINKING))),
        }
    }
    for _ in 0..rng.random_range(1..=2_u8) {
        let mut from = 0;
        for step in fault(&mut rng) {
            let at = rng.random_range(from..=steps.len());
            steps.insert(at, step);
            from = at + 1;
        }
    }
    let delivery = match rng.random_ratio(1, 4) {
        true => Delivery::Loose { loss: 15, duplicates: 15 },
        false => Delivery::Ordered,
    };
    let network = Network { delivery, ..Network::default() };
    let layering = match rng.random_ratio(1, 8) {
        true => LayerPolicy { max_changes: rng.random_range(2..5), max_unchunked: 3 },
        false => LayerPolicy::default(),
    };
    let direct = if rng.random_ratio(1, 4) { 0 } else { Schedule::<O>::ALL_DIRECT };
    Schedule { seed, servers: SERVERS, direct, network, layering, steps }
}

/// Returns the steps of one fault, in order.
fn fault<O>(rng: &mut StdRng) -> Vec<Step<O>> {
    let at = rng.random_range(0..SERVERS);
    match rng.random_range(0..20_u8) {
        0..4 => vec![Step::Partition(1 << at)],
        4..7 => vec![Step::Partition(1 << at), Step::Heal],
        7..10 => vec![Step::Crash(at), Step::Start(at)],
        10..14 => vec![Step::Backup(at), Step::Restore(at)],
        14 => vec![Step::Fail(at, Fault::Fails)],
        15..17 => vec![Step::Fail(at, Fault::InDoubt)],
        17 => vec![Step::Fill(at)],
        18 => vec![Step::Break(at, (at + 1) % SERVERS)],
        _ => vec![Step::Clock(at, rng.random())],
    }
}
