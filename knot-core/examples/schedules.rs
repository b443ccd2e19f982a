//! Runs random schedules on all cores, and prints those that fail.
//!
//!     cargo run --release -p knot-core --example schedules -- [COUNT [FROM [LONG_EVERY]]]
//!
//! `COUNT` is the number of schedules, by default a million. `FROM` is the first seed, so that a
//! search can continue where an earlier one ended. One schedule in `LONG_EVERY` is a long one, by
//! default one in 100. The program stops after ten failures. It appends their seeds to
//! `tests/undone-seeds.txt`, which the tests run first. `KNOT_SIM_SEED=N` runs only that seed, here and in the
//! tests.

#[path = "../tests/integration/fleet.rs"]
mod fleet;
#[path = "../tests/integration/mixed.rs"]
mod mixed;
#[path = "../tests/integration/thing.rs"]
mod thing;
#[path = "../tests/integration/undone.rs"]
mod undone;

use std::{env, process::ExitCode};

use knot_core::sim::{Search, SearchStats};

const MAX_FAILURES: usize = 10;

fn main() -> ExitCode {
    let mut numbers = env::args().skip(1).map(|text| text.parse::<u64>());
    let [Ok(count), Ok(from), Ok(long_every)] =
        [1_000_000, 0, thing::LONG_EVERY].map(|default| numbers.next().unwrap_or(Ok(default)))
    else {
        eprintln!("usage: schedules [COUNT [FROM [LONG_EVERY]]]; all must be integers");
        return ExitCode::FAILURE;
    };
    let search = Search::new(0)
        .seeds(from..from.saturating_add(count))
        .long_every(long_every)
        .keep(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/undone-seeds.txt"))
        .from_environment();
    let (stats, failures) = search.failures::<undone::Undone>(MAX_FAILURES, print_progress);
    failures.iter().for_each(|failed| eprintln!("{failed}\n"));
    print_progress(&stats);
    println!("failing seeds: {:?}", failures.iter().map(|failed| failed.seed).collect::<Vec<_>>());
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_progress(stats: &SearchStats) {
    let SearchStats { schedules, slowest, took } = stats;
    let rate = *schedules as f64 / took.as_secs_f64();
    println!(
        "{schedules} schedules passed, {rate:.0} per second; the slowest one converged after {slowest:?}"
    );
}
