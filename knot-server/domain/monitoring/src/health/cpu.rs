//! The recent CPU usage of this server's machine.

use std::collections::VecDeque;

/// Number of samples that a server keeps and publishes.
const MAX_SAMPLES: usize = 60;

/// The time of all CPUs since the machine started, in the kernel's unit.
#[derive(Clone, Copy, Debug)]
struct Ticks {
    idle: u64,
    total: u64,
}

impl Ticks {
    fn parse(stat: &str) -> Option<Self> {
        // Later columns repeat parts of the first eight.
        let columns = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = columns.map_while(|column| column.parse().ok()).collect();
        let [_user, _nice, _system, idle, waiting, ..] = *ticks else { return None };
        Some(Self { idle: idle + waiting, total: ticks.iter().sum() })
    }

    fn percent_since(self, earlier: Self) -> Option<u8> {
        let total = self.total.saturating_sub(earlier.total);
        let busy = total.saturating_sub(self.idle.saturating_sub(earlier.idle));
        (busy * 100).checked_div(total)?.try_into().ok()
    }
}

/// The usage of all CPUs between one sample and the next.
#[derive(Debug, Default)]
pub struct CpuHistory {
    last: Option<Ticks>,
    percents: VecDeque<u8>,
}

impl CpuHistory {
    /// Adds a sample from the text of `/proc/stat`. Returns all samples in percent, oldest first.
    pub fn add(&mut self, stat: &str) -> Vec<u8> {
        let now = Ticks::parse(stat);
        self.percents.extend(now.zip(self.last).and_then(|(now, last)| now.percent_since(last)));
        self.last = now;
        if self.percents.len() > MAX_SAMPLES {
            self.percents.pop_front();
        }
        self.percents.clone().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_the_busy_share_of_the_time_between_two_samples() {
        let stat = |n: u64| format!("cpu  {} 0 0 {} {n} 0 0 0 {n} 0\ncpu0 1 2", 900 + n, 2 * n);
        let mut history = CpuHistory::default();
        assert!(history.add(&stat(0)).is_empty());
        let samples: Vec<_> = (1..100).map(|n| history.add(&stat(n))).collect();
        assert_eq!((&*samples[0], &*samples[98]), (&[25][..], &[25; MAX_SAMPLES][..]));
    }
}
