//! Fails a search in which an operation never succeeds. Invariants hold trivially if nothing is written.

use std::{fmt, sync::Arc};

use super::{Counterexample, Search};
use crate::sim::{Attempts, Tally, workload::Workload};

/// How often to try an operation before it counts as one that never succeeds.
const MIN_ATTEMPTS: u64 = 200;
/// The maximum number of further schedules for that.
const MAX_FURTHER_SCHEDULES: u64 = 2_000;

impl Search {
    /// Checks that each operation can succeed. In a few schedules, one may have found no document by chance. So this
    /// runs further schedules for as long as it takes to tell.
    pub(super) fn check_successes<O: Clone + fmt::Debug + 'static>(
        &self,
        workload: Workload<O>,
        tally: &mut Tally,
    ) -> Result<(), Counterexample> {
        // Only the caller's seeds judge the caller's invariants.
        let workload =
            Workload { always: Arc::new(|_| Ok(())), converged: Box::new(|_| Ok(())), ..workload };
        for name in &workload.names {
            tally.operations.entry(name.clone()).or_default();
        }
        let is_unproven = |(name, attempts): &(&String, &Attempts)| {
            attempts.succeeded == 0 && !workload.optional.contains(*name)
        };
        let play = self.player(&workload);
        // The seeds of long schedules, in which an operation more often follows those that it needs.
        let step = self.long_every.max(1);
        let long = |n| (self.seeds.end / step).wrapping_add(n).wrapping_mul(step);
        for seed in (1..=MAX_FURTHER_SCHEDULES).map(long) {
            let mut unproven = tally.operations.iter().filter(is_unproven);
            if unproven.all(|(_, attempts)| attempts.total() >= MIN_ATTEMPTS) {
                break;
            }
            tally.add(play(seed).map_err(|failed| self.kept(failed))?.answers);
        }
        let unproven = tally.operations.iter().filter(is_unproven);
        let lines: String =
            unproven.map(|(name, all)| format!("\"{name}\" never succeeds: {all}\n")).collect();
        if lines.is_empty() {
            return Ok(());
        }
        let reason =
            lines + "Correct it, or name it in `may_never_succeed` of your `Test` or `Operation`.";
        Err(Counterexample { seed: self.seeds.start, reason, schedule: String::new() })
    }
}
