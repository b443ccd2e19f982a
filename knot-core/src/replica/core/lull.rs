//! Decides when a replica is idle enough for work that would delay the next edit.

use std::time::Duration;

/// The shortest lull. It ends before the next regular tick, but outlasts the timers of a busy replica.
const MIN_LULL: Duration = Duration::from_millis(80);

/// The time of the first step since which there were only ticks. The step before it does not count,
/// because its commit may have been slow.
#[derive(Default)]
pub(super) struct Lull(Option<Duration>);

impl Lull {
    /// Records a step. Returns whether the replica is idle.
    pub(super) fn note(&mut self, now: Duration, only_ticks: bool) -> bool {
        self.0 = only_ticks.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now >= since + MIN_LULL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_idle_after(edit: u64, ticks: &[u64]) -> bool {
        let mut lull = Lull(Some(Duration::ZERO));
        assert!(!lull.note(Duration::from_millis(edit), false));
        ticks.iter().any(|at| lull.note(Duration::from_millis(*at), true))
    }

    #[test]
    fn two_regular_ticks_are_a_lull() {
        assert!(is_idle_after(190, &[200, 300]));
    }

    #[test]
    fn a_timer_next_to_a_tick_is_no_lull_even_after_a_slow_commit() {
        assert!(!is_idle_after(190, &[198, 200]));
        assert!(!is_idle_after(190, &[598, 600]));
    }
}
