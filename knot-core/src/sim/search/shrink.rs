//! Shortens and simplifies a failing schedule, for as long as it still fails.

use crate::{
    doc::LayerPolicy,
    sim::{Network, Schedule, Step},
};

/// The maximum number of schedules to try.
const MAX_ATTEMPTS: usize = 4_000;
/// How many seeds each simpler schedule gets. Without a step, all later messages have other delays.
const SEEDS: u64 = 4;
/// A wait that is easy to read and lets servers synchronise, in milliseconds.
const SECOND: u64 = 1_000;

/// Returns the simplest schedule found, and why it fails. `failure` runs a schedule.
pub(super) fn shrink<O: Clone>(
    mut failing: (Schedule<O>, String),
    failure: impl Fn(&Schedule<O>) -> Option<String>,
) -> (Schedule<O>, String) {
    let mut attempts = 0..MAX_ATTEMPTS;
    loop {
        let simpler = simpler(&failing.0);
        let (simpler, seed) = (&simpler, failing.0.seed);
        let reseeded = move |n| {
            let seed = seed.wrapping_add(n);
            simpler.iter().map(move |one| Schedule { seed, ..one.clone() })
        };
        let mut candidates = (0..SEEDS).flat_map(reseeded).zip(&mut attempts);
        let found = candidates.find_map(|(one, _)| failure(&one).map(|why| (one, why)));
        let Some(found) = found else { return failing };
        failing = found;
    }
}

/// Returns schedules that are each simpler in one way, the largest simplifications first.
fn simpler<O: Clone>(schedule: &Schedule<O>) -> Vec<Schedule<O>> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut Schedule<O>)| {
        let mut simpler = schedule.clone();
        change(&mut simpler);
        all.push(simpler);
    };
    if schedule.network != Network::default() {
        add(&|simpler| simpler.network = Network::default());
    }
    if schedule.layering != LayerPolicy::default() {
        add(&|simpler| simpler.layering = LayerPolicy::default());
    }
    if schedule.direct < Schedule::<O>::ALL_DIRECT {
        add(&|simpler| simpler.direct = Schedule::<O>::ALL_DIRECT);
    }
    let len = schedule.steps.len();
    for size in [16, 8, 4, 2, 1].into_iter().filter(|size| *size <= len) {
        for start in (0..=len - size).step_by(size.div_ceil(2)) {
            add(&|simpler| drop(simpler.steps.drain(start..start + size)));
        }
    }
    for servers in 2..schedule.servers {
        add(&|simpler| simpler.servers = servers);
    }
    for (at, step) in schedule.steps.iter().enumerate() {
        let plain = match step {
            Step::AskDurable(server, operation, _) => Step::Ask(*server, operation.clone()),
            Step::Wait(millis) if *millis != SECOND => Step::Wait(SECOND),
            _ => continue,
        };
        add(&|simpler| drop(simpler.steps.splice(at..=at, [plain.clone()])));
    }
    all
}
